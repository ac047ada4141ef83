package pgctl_test

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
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

func TestPingLeavesNothingInTheLog(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	dir := testbed.Dir(t)
	made, err := testbed.NewCertificate(dir)
	require.NoError(t, err)
	require.NoError(t, os.Chmod(made.Key, 0o600))
	require.NoError(t, account.Own(made.Key))
	require.NoError(t, account.Own(made.Cert))
	for _, ssl := range []string{"on", "off"} {
		a := newPrimary(t, "a", func(cfg *pgctl.Config) {
			cfg.Parameters["ssl"] = ssl
			cfg.Parameters["ssl_cert_file"] = made.Cert
			cfg.Parameters["ssl_key_file"] = made.Key
			cfg.Parameters["log_line_prefix"] = "[%h] "
		})
		for range 10 {
			require.NoError(t, pgctl.Ping(a.ctx(), a.up("").Address()))
		}
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast)) // waits for the backends
		require.NotContains(t, a.log(), "[127.0.0.1]")
	}
}
