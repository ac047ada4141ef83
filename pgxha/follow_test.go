package pgxha

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/watch"
)

// The tests that need PostgreSQL are in internal/suite.

// startFakeServer returns the address of a server that accepts every login and runs no query.
func startFakeServer(t *testing.T) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var sessions sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		sessions.Wait()
	})
	sessions.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			sessions.Go(func() {
				backend := pgproto3.NewBackend(conn, conn)
				backend.Send(&pgproto3.AuthenticationOk{})
				backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
				_ = backend.Flush()
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
			})
		}
	})
	return listener.Addr().String()
}

// TestDrainWaitsForRelease verifies that the pool confirms a drain only when no connection is in use.
func TestDrainWaitsForRelease(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	address := startFakeServer(t)
	var draining atomic.Bool
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		primary := watch.Server{Node: "a", Address: address, Term: 1, State: watch.Open}
		if draining.Load() {
			primary.State = watch.Draining
		}
		_ = json.NewEncoder(w).Encode(watch.Report{Version: string(primary.State), Server: primary, Role: watch.RolePrimary, Primary: primary})
	}))
	defer agent.Close()
	cfg, err := pgxpool.ParseConfig("postgresql://app@" + address + "/?sslmode=disable")
	require.NoError(t, err)
	cfg.ConnConfig.ValidateConnect = func(context.Context, *pgconn.PgConn) error { return nil }
	c, err := Follow(cfg, Config{Agents: []string{agent.URL}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer c.Close()
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	require.NoError(t, err)
	defer pool.Close()

	conn, err := pool.Acquire(ctx)
	require.NoError(t, err)
	defer conn.Release()
	own := conn.Conn()
	_, registered := c.inUse.Swap(own, time.Now().Add(time.Hour)) // It must not expire on a slow machine.
	require.True(t, registered)
	draining.Store(true)
	for s := c.state.Load(); s.view.Primary.State != watch.Draining; s = c.state.Load() {
		<-s.changed
	}
	brief, cancel := context.WithTimeout(ctx, 10*drainPollInterval)
	defer cancel()
	c.drain(brief)
	require.Error(t, brief.Err())
	conn.Release()
	_, used := c.inUse.Load(own)
	require.False(t, used)
	c.drain(ctx)
}

func TestFollowRejectsInvalidSettings(t *testing.T) {
	t.Parallel()
	for dsn, cfg := range map[string]Config{
		"host=/tmp":             {},
		"host=127.0.0.1":        {HostTimeout: time.Millisecond},
		"host=127.0.0.1 port=1": {Agents: []string{"127.0.0.1:8008"}},
	} {
		pool, err := pgxpool.ParseConfig(dsn)
		require.NoError(t, err)
		_, err = Follow(pool, cfg)
		require.Error(t, err, dsn)
		require.Nil(t, pool.BeforeConnect)
	}
	_, err := Follow(&pgxpool.Config{}, Config{})
	require.Error(t, err)
}
