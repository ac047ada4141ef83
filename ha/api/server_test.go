package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/testbed"
)

type member func(context.Context, ha.PromiseRequest) (ha.Promise, error)

func (m member) Promise(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
	return m(ctx, ask)
}

func alwaysPromise(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{Given: true, Member: ask.Member}, nil
}

// listen returns a server that a test can modify before calling serve.
func listen(t *testing.T, cfg ServerConfig) *Server {
	t.Helper()
	cfg.Address = testbed.FreeAddress(t)
	server, err := Listen(t.Context(), cfg)
	require.NoError(t, err)
	return server
}

func serve(t *testing.T, server *Server, node member) {
	t.Helper()
	handler, err := NewHandler(HandlerConfig{Promiser: node})
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	t.Cleanup(func() {
		require.NoError(t, server.Close(context.Background()))
		require.NoError(t, <-served)
	})
}

func dial(t *testing.T, server *Server) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", server.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// rawPromiseRequest returns a raw HTTP promise request with the given body.
func rawPromiseRequest(body string) string {
	return fmt.Sprintf("POST /peer/promise HTTP/1.1\r\nHost: b\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

const wireBody = `{"format":1,"id":"x","cluster":"/c/","term":7,"nonce":"n","primary":"a.1","member":"b.2","for":1000000000}`

func status(t *testing.T, conn net.Conn) int {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err)
	_, err = io.Copy(io.Discard, response.Body)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	return response.StatusCode
}

func TestListenRefuses(t *testing.T) {
	t.Parallel()
	first := listen(t, ServerConfig{})
	t.Cleanup(func() { require.NoError(t, first.Close(context.Background())) })
	_, err := Listen(t.Context(), ServerConfig{Address: first.Addr().String()})
	require.ErrorIs(t, err, syscall.EADDRINUSE)
	require.ErrorContains(t, err, "could not listen on "+first.Addr().String()+": ")

	for _, address := range []string{"0.0.0.0:0", "[::]:0", ":0"} {
		_, err = Listen(t.Context(), ServerConfig{Address: address})
		require.ErrorIs(t, err, ErrUnprotected, address)
	}
	protected, err := OpenCredentials(CredentialsConfig{Username: "pghad", Password: "x"})
	require.NoError(t, err)
	defer protected.Close()
	server, err := Listen(t.Context(), ServerConfig{Address: "0.0.0.0:0", Credentials: protected})
	require.NoError(t, err)
	require.NoError(t, server.Close(t.Context()))

	handler, err := NewHandler(HandlerConfig{Promiser: member(alwaysPromise)})
	require.NoError(t, err)
	require.EqualError(t, server.Serve(handler), "serve: Handler and Server must have the same Credentials")
}

// TestServerClosesSlowConnections verifies that the server closes a connection that is idle or
// stalls in the header or the body.
func TestServerClosesSlowConnections(t *testing.T) {
	t.Parallel()
	server := listen(t, ServerConfig{})
	server.http.ReadHeaderTimeout, server.http.ReadTimeout, server.http.IdleTimeout = 20*time.Millisecond, 40*time.Millisecond, 20*time.Millisecond
	serve(t, server, alwaysPromise)
	for name, begun := range map[string]string{
		"nothing":       "",
		"half a header": "POST /peer/pro",
		"half a body":   rawPromiseRequest(wireBody)[:190],
		"pause":         rawPromiseRequest(wireBody),
	} {
		conn := dial(t, server)
		_, err := io.WriteString(conn, begun)
		require.NoError(t, err)
		// If the timeout expires before the server has read the data, closing resets the connection.
		if _, err = io.Copy(io.Discard, conn); err != nil {
			require.ErrorIs(t, err, syscall.ECONNRESET, name)
		}
	}
}

// TestServerLimitsConnections verifies that an excess connection is closed while all others are busy,
// and that idle keep-alive connections do not lock out a new one.
func TestServerLimitsConnections(t *testing.T) {
	t.Parallel()
	server := listen(t, ServerConfig{maxConnections: 8}) // 2 per address
	arrived, respond := make(chan struct{}, 3), make(chan struct{})
	serve(t, server, member(func(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		arrived <- struct{}{}
		<-respond
		return alwaysPromise(ctx, ask)
	}))
	busy := []net.Conn{dial(t, server), dial(t, server)}
	for _, conn := range busy {
		_, err := io.WriteString(conn, rawPromiseRequest(wireBody))
		require.NoError(t, err)
		<-arrived
	}
	_, err := dial(t, server).Read(make([]byte, 1))
	require.Error(t, err, "the excess connection must be closed")
	close(respond)
	for _, conn := range busy {
		require.Equal(t, 200, status(t, conn))
	}

	require.Eventually(t, func() bool { // the server marks a connection idle after it has responded
		conn := dial(t, server)
		_, _ = io.WriteString(conn, rawPromiseRequest(wireBody))
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}, idleTimeout/2, 10*time.Millisecond)
}

// TestIdleConnectionsAreEvicted verifies that connections without a complete request do not lock
// out any address, and that connections with one are kept.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	t.Parallel()
	server := listen(t, ServerConfig{maxConnections: 16, clock: clock.NewMock()}) // 4 per address
	serve(t, server, alwaysPromise)
	from := func(last byte) net.Conn {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, last)}}
		conn, err := dialer.DialContext(t.Context(), "tcp", server.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	talk := func(conn net.Conn) int {
		_, err := io.WriteString(conn, rawPromiseRequest(wireBody))
		require.NoError(t, err)
		return status(t, conn)
	}
	good := from(9)
	require.Equal(t, 200, talk(good))
	for range 3 {
		for last := range byte(16) {
			_, _ = io.WriteString(from(10+last), "GET /hea")
		}
		require.Equal(t, 200, talk(from(30)), "another address")
		require.Equal(t, 200, talk(from(10)), "the same address")
		require.Equal(t, 200, talk(good))
	}
}

func TestLeakedConnectionsAreEvictedBeforeNewOnes(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	server := listen(t, ServerConfig{maxConnections: 16, clock: clk}) // 4 per address
	serve(t, server, alwaysPromise)
	talk := func(conn net.Conn) {
		_, err := io.WriteString(conn, rawPromiseRequest(wireBody))
		require.NoError(t, err)
		require.Equal(t, 200, status(t, conn))
	}
	for range 4 {
		talk(dial(t, server))
	}
	require.Eventually(t, func() bool {
		server.listener.mu.Lock()
		defer server.listener.mu.Unlock()
		return len(server.listener.idle) == 4
	}, time.Minute, time.Millisecond)
	clk.Add(2 * evictionGrace)
	checks := []net.Conn{dial(t, server), dial(t, server), dial(t, server)}
	for _, check := range slices.Backward(checks) { // The last has been accepted after the others.
		talk(check)
	}
}

// TestServerFlood verifies that connections beyond the rate limit are closed without being served.
func TestServerFlood(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	server := listen(t, ServerConfig{clock: mock, maxConnections: 1000})
	serve(t, server, alwaysPromise)
	served := 0
	for range int(connectionsPerAddress.burst) + 20 {
		conn := dial(t, server)
		_, _ = io.WriteString(conn, rawPromiseRequest(wireBody))
		if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			served++
			require.NoError(t, response.Body.Close())
		}
		require.NoError(t, conn.Close())
	}
	require.Equal(t, int(connectionsPerAddress.burst), served)
}

// TestServerClose verifies that Close waits for an active request until its context is done.
func TestServerClose(t *testing.T) {
	t.Parallel()
	for name, patient := range map[string]bool{"in time": true, "too late": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			entered, release := make(chan struct{}), make(chan struct{})
			server := listen(t, ServerConfig{})
			handler, err := NewHandler(HandlerConfig{Promiser: member(func(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
				close(entered)
				select {
				case <-release:
				case <-ctx.Done():
				}
				return alwaysPromise(ctx, ask)
			})})
			require.NoError(t, err)
			var wait sync.WaitGroup
			wait.Go(func() { require.NoError(t, server.Serve(handler)) })
			conn := dial(t, server)
			_, err = io.WriteString(conn, rawPromiseRequest(wireBody))
			require.NoError(t, err)
			<-entered
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if patient {
				close(release)
				require.NoError(t, server.Close(ctx))
				require.Equal(t, 200, status(t, conn))
			} else {
				cancel()
				require.ErrorIs(t, server.Close(ctx), context.Canceled)
			}
			wait.Wait()
			_, err = net.Dial("tcp", server.Addr().String())
			require.ErrorIs(t, err, syscall.ECONNREFUSED)
			require.NoError(t, server.Close(t.Context()), "again")
		})
	}
}

// brokenListener fails to accept some connections, as the kernel does when resources run out or a
// network goes down.
type brokenListener struct {
	net.Listener
	failures int
}

func (l *brokenListener) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: syscall.ENETDOWN}
	}
	return l.Listener.Accept()
}

// TestServerSurvivesAcceptErrors verifies that the server keeps running after Accept fails.
func TestServerSurvivesAcceptErrors(t *testing.T) {
	t.Parallel()
	server := listen(t, ServerConfig{Logger: slog.New(slog.DiscardHandler)})
	server.listener.Listener = &brokenListener{Listener: server.listener.Listener, failures: 2}
	serve(t, server, alwaysPromise)
	conn := dial(t, server)
	_, err := io.WriteString(conn, rawPromiseRequest(wireBody))
	require.NoError(t, err)
	require.Equal(t, 200, status(t, conn))
}

func TestLimiter(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	l := newLimiter(mock, rate{perSecond: 1, burst: 2}, rate{perSecond: 10, burst: 5000})
	address := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }
	for i := range maxSources {
		require.True(t, l.allow(address(i)))
	}
	require.True(t, l.allow(address(maxSources)))
	require.True(t, l.allow(address(maxSources+1)))
	require.False(t, l.allow(address(maxSources+2)), "addresses beyond maxSources must share a bucket")
	require.True(t, l.allow(address(0)))
	require.False(t, l.allow(address(0)))
	mock.Add(2 * time.Second)
	require.True(t, l.allow(address(maxSources+2)), "empty buckets must have been removed")
	require.Len(t, l.sources, 1)

	l = newLimiter(mock, rate{perSecond: 1, burst: 2}, rate{perSecond: 1, burst: 3})
	for i, want := range []bool{true, true, true, false} {
		require.Equal(t, want, l.allow(address(i)), "total limit")
	}
	mock.Add(-time.Hour) // setting the clock back must not affect the limit
	require.False(t, l.allow(address(9)))
}

func TestSourceOf(t *testing.T) {
	t.Parallel()
	for remote, want := range map[string]string{
		"10.1.2.3:4":                  "10.1.2.3",
		"[::ffff:10.1.2.3]:4":         "10.1.2.3",
		"[::1]:4":                     "::1",
		"[2001:db8:1:2:3:4:5:6]:7":    "2001:db8:1:2::",
		"[fe80::1:2:3:4%eth0]:7":      "fe80::",
		"@":                           "invalid IP",
		"name:80":                     "invalid IP",
		strings.Repeat("x", 10) + ":": "invalid IP",
	} {
		require.Equal(t, want, sourceOf(remote).String(), remote)
	}
}

func FuzzReadRequest(f *testing.F) {
	f.Add([]byte(wireBody))
	f.Add([]byte(`{"format":1}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, body []byte) {
		q, err := readRequest(body)
		if err != nil {
			require.Zero(t, q)
			return
		}
		require.True(t, q.ID != "" && q.Cluster != "" && q.Term > 0 && q.For > 0 && q.Member.Node != "" && q.Primary.Node != "")
	})
}

func FuzzReadResponse(f *testing.F) {
	f.Add([]byte(`{"format":1,"id":"x","cluster":"/c/","term":7,"member":"b.2","given":true}`))
	f.Add([]byte(`{"format":1,"given":true}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		q, err := readRequest([]byte(wireBody))
		require.NoError(t, err)
		promise, err := readResponse(body, q)
		if err != nil {
			require.Zero(t, promise)
			return
		}
		require.Equal(t, q.Member, promise.Member)
	})
}

var errNever = errors.New("never")

// TestThrottledLogBacksOff verifies that a persistent event is logged immediately and then at
// increasing intervals.
func TestThrottledLogBacksOff(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	mock := clock.NewMock()
	s := &throttledLog{clock: mock, logger: slog.New(slog.NewTextHandler(&out, nil)), message: "it happened"}
	lines := func() int { return strings.Count(out.String(), "\n") }
	for range 2 * 60 * 24 {
		s.warn(t.Context())
		mock.Add(30 * time.Second)
	}
	require.InDelta(t, 30, lines(), 3, "expected a few lines, then one per hour")
	mock.Add(3 * time.Hour)
	before := lines()
	for range 3 {
		s.warn(t.Context())
		mock.Add(time.Minute)
	}
	require.Equal(t, before+2, lines(), "the interval must reset after a quiet period")
}

// TestThrottledLogCounts verifies that suppressed events are counted.
func TestThrottledLogCounts(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	mock := clock.NewMock()
	s := &throttledLog{clock: mock, logger: slog.New(slog.NewTextHandler(&out, nil)), message: "it happened"}
	for range 3 {
		s.warn(t.Context(), "error", errNever)
	}
	mock.Add(time.Minute)
	_, err := s.Write([]byte("http: TLS handshake error\n"))
	require.NoError(t, err)
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, 2)
	require.Contains(t, lines[0], `msg="it happened" error=never others_not_logged=0`)
	require.Contains(t, lines[1], `msg="it happened" reason="http: TLS handshake error" others_not_logged=2`)
}
