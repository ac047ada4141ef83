package proxy_test

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/proxy"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/internal/watch"
)

// The first bytes of each kind of connection.
const (
	startup       = "\x00\x00\x00\x20\x00\x03\x00\x00"
	sslRequest    = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	cancelRequest = "\x00\x00\x00\x10\x04\xd2\x16\x2e"
)

type fixture struct {
	t           *testing.T
	proxy       *proxy.Proxy
	front, a, b *net.TCPListener
	view        atomic.Pointer[watch.View]
	changed     chan struct{}
	log         testlog.Buffer
}

func start(t *testing.T, maxWait time.Duration) *fixture {
	t.Helper()
	listen := func() *net.TCPListener {
		listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		require.NoError(t, err)
		t.Cleanup(func() { _ = listener.Close() })
		require.NoError(t, listener.SetDeadline(time.Now().Add(time.Minute)))
		return listener
	}
	f := &fixture{t: t, front: listen(), a: listen(), b: listen(), changed: make(chan struct{})}
	f.proxy = &proxy.Proxy{Cluster: f, MaxWaiting: 2, MaxWait: maxWait, Logger: slog.New(slog.NewTextHandler(&f.log, nil))}
	f.report(f.a, watch.Closed, nil)
	var serving sync.WaitGroup
	serving.Go(func() { f.proxy.Serve(t.Context(), f.front) })
	t.Cleanup(serving.Wait)
	return f
}

func (f *fixture) View() watch.View { return *f.view.Load() }

func (f *fixture) report(primary net.Listener, state watch.State, err error) {
	defer close(f.changed)
	f.changed = make(chan struct{})
	f.view.Store(&watch.View{Primary: watch.Server{Address: primary.Addr().String(), State: state}, Err: err, Changed: f.changed})
}

func (f *fixture) keep(conn net.Conn, err error) net.Conn {
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close() })
	require.NoError(f.t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn
}

func (f *fixture) dial(first string) net.Conn {
	return f.send(f.keep(net.Dial("tcp", f.front.Addr().String())), first)
}

func (f *fixture) send(conn net.Conn, text string) net.Conn {
	_, err := io.WriteString(conn, text)
	require.NoError(f.t, err)
	return conn
}

func (f *fixture) expect(conn net.Conn, want string) net.Conn {
	f.t.Helper()
	got := make([]byte, len(want))
	_, err := io.ReadFull(conn, got)
	require.NoError(f.t, err)
	require.Equal(f.t, want, string(got))
	return conn
}

// readRest returns what arrives until the connection is closed or reset.
func (f *fixture) readRest(conn net.Conn) string {
	rest, err := io.ReadAll(conn)
	require.NotErrorIs(f.t, err, os.ErrDeadlineExceeded)
	return string(rest)
}

func (f *fixture) awaitMetric(line string) {
	f.t.Helper()
	require.Eventually(f.t, func() bool {
		response := httptest.NewRecorder()
		f.proxy.Metrics().ServeHTTP(response, httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, "/metrics", nil))
		return strings.Contains(response.Body.String(), "\npghad_proxy_"+line+"\n")
	}, time.Minute, time.Millisecond, line)
}

func TestConnectionsEndOnlyWhenThePrimaryIsReplaced(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	client := f.dial(startup + "early")
	f.awaitMetric("waiting_connections 1")
	f.report(f.b, watch.Open, nil)
	server := f.expect(f.keep(f.b.Accept()), startup+"early")

	f.report(f.b, watch.Open, errors.New("no agent responds"))
	f.dial(startup)
	f.expect(f.keep(f.b.Accept()), startup)
	f.report(f.b, watch.Closed, nil)
	f.dial(cancelRequest + "key")
	f.expect(f.keep(f.b.Accept()), cancelRequest+"key")
	f.send(client, "query")
	f.send(f.expect(server, "query"), "result")
	f.expect(client, "result")

	f.report(f.a, watch.Open, nil)
	require.Empty(t, f.readRest(client))
	require.Empty(t, f.readRest(server))
	f.awaitMetric("open_connections 0")
}

func TestClientOfAFrozenServerReachesTheNext(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.report(f.a, watch.Open, nil)
	client := f.dial(sslRequest)
	f.expect(f.keep(f.a.Accept()), sslRequest)
	f.report(f.b, watch.Open, nil)
	require.NoError(t, f.send(f.expect(f.keep(f.b.Accept()), sslRequest), "Slast words").Close())
	require.Equal(t, "Slast words", f.readRest(client))
}

func TestWaitingIsBounded(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.dial(startup)
	impatient := f.dial(startup)
	f.awaitMetric("waiting_connections 2")
	require.Contains(t, f.readRest(f.dial(startup)), "57P03")
	f.dial(cancelRequest)
	f.expect(f.keep(f.a.Accept()), cancelRequest)
	require.NoError(t, impatient.Close())
	f.awaitMetric("waiting_connections 1")

	f = start(t, 100*time.Millisecond)
	f.readRest(f.dial(startup))
	f.awaitMetric("waiting_connections 0")
}

func TestSilentConnectionsLockNobodyOut(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.report(f.a, watch.Open, nil)
	closed := make(chan struct{}, 5)
	for range cap(closed) {
		silent := f.dial("")
		go func() {
			_, _ = silent.Read(make([]byte, 1))
			closed <- struct{}{}
		}()
	}
	for range cap(closed) - f.proxy.MaxWaiting {
		<-closed
	}
	f.dial(startup)
	f.expect(f.keep(f.a.Accept()), startup)
}

// awaitLog waits for a line of the log that matches a pattern.
func (f *fixture) awaitLog(pattern string) {
	f.t.Helper()
	require.Eventually(f.t, func() bool { return regexp.MustCompile(pattern).MatchString(f.log.String()) }, time.Minute, time.Millisecond, pattern)
}

func TestLogExplainsAHold(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.report(f.a, watch.Closed, errors.New("unknown authority"))
	f.dial(startup)
	f.awaitLog("WARN.*" + f.a.Addr().String() + ".*unknown authority")
}

func TestLogExplainsRefusalsAtABoundedRate(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.report(f.a, watch.Open, nil)
	f.dial(sslRequest)
	f.dial(sslRequest)
	f.awaitMetric("waiting_connections 2")
	began := time.Now()
	for range 20 {
		f.readRest(f.dial(startup))
	}
	f.awaitLog("WARN.*refused.*" + f.a.Addr().String())
	require.LessOrEqual(t, strings.Count(f.log.String(), "refused"), 1+int(time.Since(began)/(10*time.Second)))
}

func TestPrimaryIsOpenOnlyIfItsPortIsReachable(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	f.awaitMetric("primary_open 0")
	f.report(f.a, watch.Open, nil)
	f.awaitMetric("primary_open 1")
	require.NoError(t, f.a.Close())
	f.awaitMetric("primary_open 0")
}
