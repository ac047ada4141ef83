package watch

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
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

	// drainTimeout limits Config.Drain. The agent does not wait longer for a confirmation.
	drainTimeout = time.Second
)

var (
	errSilent      = errors.New("no response within " + silenceTimeout.String())
	errUnsupported = errors.New("the agent does not support " + Path + "; upgrade pghad on that node")
)

// follow polls one agent until ctx is canceled.
func (w *Watcher) follow(ctx context.Context, base string, a *agent) {
	transport := &http.Transport{
		DialContext:         w.cfg.Dial,
		TLSHandshakeTimeout: 2 * silenceTimeout,
		TLSClientConfig:     w.tlsConfig(),
	}
	defer transport.CloseIdleConnections()
	version := ""
	backoff := minBackoff
	failing := false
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
			if err == nil && w.cluster == "" {
				w.cluster = report.Cluster
			}
			if err == nil && report.Cluster != "" && report.Cluster != w.cluster {
				err = fmt.Errorf("the agent belongs to cluster %q, not %q", report.Cluster, w.cluster)
			}
			a.report = report
			a.err = err
			if err == nil {
				a.server = report.Server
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
			failing = false
			continue
		}
		if !failing {
			w.cfg.Logger.WarnContext(ctx, "could not poll agent; retrying", "url", base, "error", err)
		}
		transport.CloseIdleConnections()
		version = ""
		backoff = nextBackoff(backoff, err)
		failing = true
		sleep(ctx, backoff)
	}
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

// tlsConfig returns a copy of the TLS configuration in which net/http fills in the server name.
func (w *Watcher) tlsConfig() *tls.Config {
	cfg := w.cfg.TLS.Clone()
	if cfg != nil {
		cfg.ServerName = ""
		cfg.NextProtos = nil
	}
	return cfg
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
	timer := time.NewTimer(d/2 + rand.N(d/2)) //nolint:gosec // jitter needs no secure source
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
