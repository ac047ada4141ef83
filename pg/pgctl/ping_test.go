package pgctl_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestPing verifies that Ping detects whether a server responds. It includes the case of a hung
// postmaster, whose connections the kernel still accepts.
func TestPing(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	answers := make(chan string, 1)
	go func() {
		for answer := range answers {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 8))
			_, _ = conn.Write([]byte(answer))
			_ = conn.Close()
		}
	}()
	address := listener.Addr().String()
	answers <- "N"
	require.NoError(t, pgctl.Ping(t.Context(), address))
	answers <- "HTTP/1.1 400 Bad Request"
	require.ErrorContains(t, pgctl.Ping(t.Context(), address), "is not PostgreSQL")
	answers <- ""
	require.ErrorContains(t, pgctl.Ping(t.Context(), address), "did not respond")
	close(answers)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, pgctl.Ping(ctx, address), context.DeadlineExceeded)
	require.NoError(t, listener.Close())
	require.ErrorContains(t, pgctl.Ping(t.Context(), testbed.FreeAddress(t)), "connection refused")
}
