package api

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testlog"
)

// protected starts a server that requires a password, and returns it with its log. The clock is
// frozen, so rate limits never recover.
func protected(t *testing.T, password string) (*Server, *testlog.Buffer) {
	t.Helper()
	log := new(testlog.Buffer)
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	credentials, err := OpenCredentials(CredentialsConfig{Username: "pghad", Password: password, Logger: logger})
	require.NoError(t, err)
	mock := clock.NewMock()
	server := listen(t, ServerConfig{Credentials: credentials, Logger: logger, clock: mock})
	handler, err := NewHandler(HandlerConfig{Promiser: member(alwaysPromise), Credentials: credentials, Logger: logger, Clock: mock})
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	t.Cleanup(func() {
		require.NoError(t, server.Close(context.Background()))
		require.NoError(t, <-served)
		credentials.Close()
	})
	return server, log
}

// requestWithPassword returns a raw promise request with the given password.
func requestWithPassword(password, body string, length int) string {
	request, _ := http.NewRequestWithContext(context.Background(), http.MethodPost, "http://b/", nil)
	request.SetBasicAuth("pghad", password)
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: b\r\nContent-Type: application/json\r\nAuthorization: %s\r\nContent-Length: %d\r\n\r\n%s",
		promisePath, request.Header.Get("Authorization"), length, body)
}

// TestRepeatedWrongPassword verifies that repeated wrong passwords are denied and then rate
// limited, that they do not flood the log, and that no password is logged.
func TestRepeatedWrongPassword(t *testing.T) {
	t.Parallel()
	const password = "sEcReTmArK"
	server, log := protected(t, password)
	conn := dial(t, server)
	reader := bufio.NewReader(conn)
	refused := map[int]int{}
	for n := range 2 * int(requestsPerAddress.burst) {
		if _, err := io.WriteString(conn, requestWithPassword(fmt.Sprintf("guess-%d", n), wireBody, len(wireBody))); err != nil {
			break
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			break // the server closed the connection
		}
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.NotContains(t, string(body), "guess-")
		refused[response.StatusCode]++
	}
	require.Equal(t, map[int]int{http.StatusUnauthorized: int(requestsPerAddress.burst), http.StatusTooManyRequests: 1}, refused)
	require.LessOrEqual(t, strings.Count(log.String(), "\n"), 3)
	require.NotContains(t, log.String(), "guess-")
	require.NotContains(t, log.String(), password)
}

// TestHugeBody verifies that the server stops reading an oversized body and closes the connection,
// whether or not the password is correct.
func TestHugeBody(t *testing.T) {
	t.Parallel()
	const password, huge = "sEcReTmArK", 1 << 30
	server, _ := protected(t, password)
	for _, given := range []string{password, "wrong"} {
		conn := dial(t, server)
		_, err := io.WriteString(conn, requestWithPassword(given, "", huge))
		require.NoError(t, err)
		piece, sent := bytes.Repeat([]byte("x"), 64<<10), 0
		require.NoError(t, conn.SetWriteDeadline(time.Now().Add(time.Minute)))
		for sent < huge {
			n, err := conn.Write(piece)
			sent += n
			if err != nil {
				break
			}
		}
		require.Less(t, sent, 64<<20, "the server must not read the body; only kernel buffers may accept data")
	}
}

// TestManySlowConnections verifies that hundreds of connections with incomplete requests use little
// memory and do not disturb an established client.
func TestManySlowConnections(t *testing.T) {
	t.Parallel()
	const password = "sEcReTmArK"
	server, log := protected(t, password)
	good := dial(t, server)
	talk := func() int {
		_, err := io.WriteString(good, requestWithPassword(password, wireBody, len(wireBody)))
		require.NoError(t, err)
		return status(t, good)
	}
	require.Equal(t, http.StatusOK, talk())
	before := heap()
	var open []net.Conn
	for range 500 {
		conn := dial(t, server)
		_, _ = io.WriteString(conn, "POST /peer/pro") // the server may already have closed it
		open = append(open, conn)
	}
	require.Equal(t, http.StatusOK, talk())
	require.Less(t, heap()-before, int64(16<<20))
	require.LessOrEqual(t, strings.Count(log.String(), "\n"), 3)
	for _, conn := range open {
		_ = conn.Close()
	}
	require.Equal(t, http.StatusOK, talk())
}

// heap returns the live heap size in bytes.
func heap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// TestSlowEventClient verifies that a client that does not read its event stream is disconnected
// and does not block the Feed.
func TestSlowEventClient(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	server := listen(t, ServerConfig{clock: mock})
	feed := NewFeed()
	handler, err := NewHandler(HandlerConfig{Promiser: member(alwaysPromise), Feed: feed, Clock: mock})
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	conn := dial(t, server)
	_, err = io.WriteString(conn, "GET /events HTTP/1.1\r\nHost: b\r\n\r\n")
	require.NoError(t, err)
	_, err = io.ReadFull(conn, make([]byte, len("HTTP/1.1 200 OK")))
	require.NoError(t, err)
	require.Len(t, handler.streams, 1)
	seen := ha.NodeStatus{Records: &stored.Cluster{}}
	for deadline := time.Now().Add(time.Minute); len(handler.streams) > 0; mock.Add(time.Second) {
		require.True(t, time.Now().Before(deadline), "client was not disconnected")
		for range 100 {
			if seen.StoreErr == "" {
				seen.StoreErr = strings.Repeat("x", 10<<10)
			} else {
				seen.StoreErr = ""
			}
			feed.Note(seen)
		}
	}
	require.NoError(t, server.Close(t.Context()))
	require.NoError(t, <-served)
}
