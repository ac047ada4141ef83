package watch

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
)

const (
	// silenceTimeout is how long an agent may send nothing before it is considered frozen.
	silenceTimeout = 3 * KeepAlive
	// maxReportSize limits a response, including its keepalive newlines.
	maxReportSize = 256 << 10

	minBackoff = 50 * time.Millisecond
	maxBackoff = 2 * time.Second // for an agent that is unreachable
	// maxRejectedBackoff applies to an agent that is reachable but rejects the poll. Each attempt
	// then counts against the connection rate that heartbeats and health checks also use.
	maxRejectedBackoff = 15 * time.Second

	// reminderInterval is the interval at which a lasting failure of a poll is logged again.
	reminderInterval = 10 * time.Minute

	// drainTimeout limits Config.Drain. The agent does not wait longer for a confirmation.
	drainTimeout = time.Second
)

var (
	errSilent      = errors.New("no response within " + silenceTimeout.String())
	errUnsupported = errors.New("the agent does not support " + Path + "; upgrade pghad on that node")
)

// follow polls one agent until ctx is canceled.
func (w *Watcher) follow(ctx context.Context, base string, a *agent) {
	transport := &http.Transport{DialContext: w.cfg.Dial, DialTLSContext: w.dialTLS}
	defer transport.CloseIdleConnections()
	version := ""
	backoff := minBackoff
	var failures failureLog
	endpoint := base + Path + "?"
	if w.cfg.Drain != nil {
		endpoint += "client=" + cryptorand.Text() + "&"
	}
	for {
		report, err := poll(ctx, transport, endpoint+"version="+url.QueryEscape(version))
		if ctx.Err() != nil {
			return
		}
		w.update(func() {
			if err == nil {
				err = w.checkCluster(base, report)
			}
			a.report = report
			a.err = err
			if err == nil {
				a.server = report.Server
				a.cluster = report.Cluster
			}
		})
		if err == nil {
			if report.Version == version { // do not spin if a proxy answers without waiting
				sleep(ctx, minBackoff)
			} else if report.Role == RolePrimary && report.State == Draining && w.cfg.Drain != nil {
				draining, cancel := context.WithTimeout(ctx, drainTimeout)
				w.cfg.Drain(draining) // The next poll is the confirmation.
				cancel()
			}
			version = report.Version
			backoff = minBackoff
			failures.end(ctx, w.cfg.Logger, base)
			continue
		}
		failures.add(ctx, w.cfg.Logger, base, err)
		transport.CloseIdleConnections()
		version = ""
		backoff = nextBackoff(backoff, err)
		sleep(ctx, backoff)
	}
}

// failureLog logs a series of failed polls of one agent. A restarting agent first refuses connections,
// and only then shows a lasting problem such as a new certificate, so every kind of failure is logged.
type failureLog struct {
	kinds []string // logged since the time below
	since time.Time
}

func (l *failureLog) add(ctx context.Context, logger *slog.Logger, base string, err error) {
	if time.Since(l.since) >= reminderInterval {
		*l = failureLog{since: time.Now()}
	}
	if kind := kindOf(err); !slices.Contains(l.kinds, kind) {
		l.kinds = append(l.kinds, kind)
		logger.WarnContext(ctx, "could not poll agent; retrying", "url", base, "error", err)
	}
}

func (l *failureLog) end(ctx context.Context, logger *slog.Logger, base string) {
	if len(l.kinds) > 0 {
		logger.InfoContext(ctx, "agent responds again", "url", base)
	}
	*l = failureLog{}
}

// kindOf classifies the error of a poll. Its text would not do, because that can contain a port or a time.
func kindOf(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op // such as "dial", or "remote error" for a rejected client certificate
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "certificate"
	}
	if errors.Is(err, errSilent) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "no response"
	}
	return "invalid response"
}

// nextBackoff returns the delay after a failed poll, given the previous delay.
func nextBackoff(previous time.Duration, err error) time.Duration {
	op, _ := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, errUnsupported):
		return maxRejectedBackoff
	case errors.Is(err, errSilent), op != nil && op.Op == "dial":
		return min(2*previous, maxBackoff)
	}
	return min(2*previous, maxRejectedBackoff)
}

// dialTLS connects to an agent with the current TLS configuration.
func (w *Watcher) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	cfg := w.cfg.TLS().Clone()
	if cfg == nil {
		cfg = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	cfg.ServerName = host
	cfg.NextProtos = nil
	ctx, cancel := context.WithTimeout(ctx, 2*silenceTimeout) // net/http lets a dial outlive its request.
	defer cancel()
	conn, err := w.cfg.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	encrypted := tls.Client(conn, cfg)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return encrypted, nil
}

// poll returns the agent's report as soon as it differs from the version in the URL.
func poll(ctx context.Context, transport *http.Transport, target string) (report Report, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(silenceTimeout, func() { cancel(errSilent) })
	defer silence.Stop()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return report, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return report, err
	}
	defer response.Body.Close() //nolint:errcheck // the body is only read
	body, err := io.ReadAll(io.LimitReader(activityReader{response.Body, silence}, maxReportSize))
	switch {
	case err != nil:
		return report, err
	case response.StatusCode == http.StatusNotFound:
		return report, errUnsupported
	case response.StatusCode != http.StatusOK:
		return report, fmt.Errorf("status %s: %.200q", response.Status, body)
	case json.Unmarshal(body, &report) != nil || report.Version == "":
		return Report{}, fmt.Errorf("invalid response %.200q", body)
	}
	return report, nil
}

// activityReader restarts the silence timer whenever data arrives.
type activityReader struct {
	io.Reader
	silence *time.Timer
}

func (r activityReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		r.silence.Reset(silenceTimeout)
	}
	return n, err
}

// sleep waits for a random time between d/2 and d, so that watchers do not act in lockstep.
func sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d/2 + rand.N(d/2))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
