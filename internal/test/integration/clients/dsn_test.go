package clients_test

import (
	"context"
	"errors"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pgxha"
)

// TestDeadHost cuts off the primary's host while clients wait for a result. It verifies that the
// recommended settings end the wait, that the default string does not, and that pghad dsn continues
// to list the host.
func TestDeadHost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c := startCluster(t)
	primary := c.awaitHealthy()
	const query = "SELECT pg_sleep(3600)"
	psql := func(flags ...string) func() error {
		url := c.Must("n2", append([]string{"dsn", "--url"}, flags...)...)
		return exec.CommandContext(t.Context(), filepath.Join(c.binDir, "psql"), "-Xc", query, url).Run
	}
	// This pool cannot reach any agent, so it depends on its socket options.
	cfg, err := pgxpool.ParseConfig(c.url)
	require.NoError(t, err)
	unguided, err := pgxha.Follow(cfg, pgxha.Config{Agents: []string{"http://" + c.hosts[primary].Address() + ":1"}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer unguided.Close()
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	clients := map[string]func() error{
		"default": psql(),
		"libpq":   psql("--driver", "libpq"),
		"pgx":     func() error { _, err := pool.Exec(t.Context(), query); return err },
	}
	failed := make(chan string, len(clients))
	for name, wait := range clients {
		go func() {
			_ = wait()
			failed <- name
		}()
	}
	c.await("the clients to run their queries", func(ctx context.Context) error {
		var running int
		err := pool.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'").Scan(&running)
		if err == nil && running < len(clients) {
			err = errors.New("not all queries are running")
		}
		return err
	})
	defer c.cut(testbed.Cut{From: []string{primary}})()
	start := time.Now()
	for range len(clients) - 1 {
		select {
		case name := <-failed:
			require.NotEqual(t, "default", name)
			t.Logf("%s got an error after %.1f s", name, time.Since(start).Seconds())
		case <-time.After(time.Minute): // less than the defaults of Go and the kernel
			require.Fail(t, "a client is still waiting for the dead host")
		}
	}

	c.await("a write through the unguided pool", func(ctx context.Context) error {
		_, err := pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS survived ()")
		return err
	})
	survivor := nodes[0]
	if survivor == primary {
		survivor = nodes[1]
	}
	c.await("the dead host to be listed last", func(context.Context) error {
		dsn, err := c.Run(survivor, "dsn")
		if list, _ := c.Run(survivor, "list"); err == nil && (!strings.Contains(list, "offline") || !strings.Contains(dsn, ","+c.hosts[primary].Address()+" port=")) {
			err = errors.New(dsn + "\n" + list)
		}
		return err
	})
}
