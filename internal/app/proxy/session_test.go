package proxy_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/watch"
)

// plaintext stands for a connection without TLS.
const plaintext = 0

var versions = []uint16{plaintext, tls.VersionTLS12, tls.VersionTLS13}

// connect returns both ends of a connection through the proxy, after the server has received the
// given message.
func (f *fixture) connect(version uint16, first string) (client, server net.Conn) {
	f.report(f.a, watch.Open, nil)
	client = f.dial(sslRequest)
	server = f.expect(f.keep(f.a.Accept()), sslRequest)
	if version == plaintext {
		f.send(server, "N")
		f.send(f.expect(client, "N"), first)
		return client, f.expect(server, first)
	}
	f.send(server, "S")
	f.expect(client, "S")
	example := httptest.NewTLSServer(nil)
	example.Close()
	// As with PostgreSQL, there are no tickets, and the client must retry with another curve.
	server = tls.Server(server, &tls.Config{
		Certificates:                example.TLS.Certificates,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
		CurvePreferences:            []tls.CurveID{tls.CurveP256},
	})
	client = tls.Client(client, &tls.Config{InsecureSkipVerify: true, MaxVersion: version})
	sent := make(chan error, 1)
	go func() {
		_, err := io.WriteString(client, first)
		sent <- err
	}()
	f.expect(server, first)
	require.NoError(f.t, <-sent)
	return client, server
}

// login returns both ends of a session in which a statement is running.
func (f *fixture) login(version uint16) (client, server net.Conn) {
	client, server = f.connect(version, startup)
	f.send(server, "Ready")
	f.send(f.expect(client, "Ready"), "INSERT")
	return client, f.expect(server, "INSERT")
}

// TestInterruptedStatementGetsAReset verifies that a client never sees an orderly end, after which
// lib/pq would repeat the statement.
func TestInterruptedStatementGetsAReset(t *testing.T) {
	t.Parallel()
	for _, version := range versions {
		t.Run(fmt.Sprintf("the server stops %x", version), func(t *testing.T) {
			t.Parallel()
			f := start(t, time.Hour)
			client, server := f.login(version)
			require.NoError(t, f.send(server, "WARNING").Close())
			rest, err := io.ReadAll(client)
			require.ErrorIs(t, err, syscall.ECONNRESET)
			require.Equal(t, "WARNING", string(rest))
		})
		t.Run(fmt.Sprintf("the primary is replaced %x", version), func(t *testing.T) {
			t.Parallel()
			f := start(t, time.Hour)
			client, _ := f.login(version)
			f.report(f.b, watch.Open, nil)
			_, err := io.ReadAll(client)
			require.ErrorIs(t, err, syscall.ECONNRESET)
		})
	}
}

func TestCancelRequestEndsInOrder(t *testing.T) {
	t.Parallel()
	for _, version := range versions {
		client, server := start(t, time.Hour).connect(version, cancelRequest)
		require.NoError(t, server.Close())
		_, err := io.ReadAll(client)
		require.NoError(t, err, version)
	}
}

func TestClientThatHasFinishedSendingGetsTheResponse(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	client, server := f.login(plaintext)
	socket, _ := client.(*net.TCPConn)
	require.NoError(t, socket.CloseWrite())
	require.Empty(t, f.readRest(server))
	require.NoError(t, f.send(server, "result").Close())
	rest, err := io.ReadAll(client)
	require.NoError(t, err)
	require.Equal(t, "result", string(rest))
}

// TestDataOfTheSizeOfAnAlertArrives covers the end of a long message, and a short record that PostgreSQL
// does not send.
func TestDataOfTheSizeOfAnAlertArrives(t *testing.T) {
	t.Parallel()
	f := start(t, time.Hour)
	client, server := f.login(tls.VersionTLS13)
	f.send(f.send(server, "ab"), "result")
	f.expect(client, "abresult")
	long := strings.Repeat("x", 8192)
	require.NoError(t, f.send(f.send(server, long), "ab").Close())
	require.Equal(t, long+"ab", f.readRest(client))
}
