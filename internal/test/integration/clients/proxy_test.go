package clients_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// startProxy starts pghad proxy, and returns a function that returns its URL for a driver.
func (c *cluster) startProxy() func(driver string) string {
	p, err := testbed.NewAppProxy(c.Binary, filepath.Join(c.Dir, "proxy"), []string{c.agent("n1"), c.agent("n2")}, c.caFile())
	require.NoError(c.tb, err)
	c.tb.Cleanup(func() {
		if c.tb.Failed() {
			c.tb.Log(p.LogTail())
		}
		require.NoError(c.tb, p.Kill())
	})
	require.NoError(c.tb, p.Start(c.tb.Context()))
	return func(driver string) string { return p.Redirect(c.verifiedURL(driver, "--proxy")) }
}

func connect(tb testing.TB, url string) *pgx.Conn {
	tb.Helper()
	conn, err := pgx.Connect(tb.Context(), url)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

// TestProxySessions uses the session features through the proxy, before and after the primary freezes.
func TestProxySessions(t *testing.T) {
	prove.OnlyExhaustive(t)
	c, ctx := startCluster(t), t.Context()
	url := c.startProxy()("pgx") + "&channel_binding=require"
	features := func() *pgx.Conn {
		one, other := connect(t, url), connect(t, url)
		_, err := one.Exec(ctx, "LISTEN news; SELECT pg_advisory_lock(1); CREATE TEMP TABLE copied (line text)")
		require.NoError(t, err)
		var locked bool
		require.NoError(t, other.QueryRow(ctx, "SELECT pg_try_advisory_lock(1), pg_notify('news', 'hello')").Scan(&locked, nil))
		require.False(t, locked)
		notification, err := one.WaitForNotification(ctx)
		require.NoError(t, err)
		require.Equal(t, "hello", notification.Payload)

		sent, received := strings.Repeat("a line\n", 200_000), new(strings.Builder)
		_, err = one.PgConn().CopyFrom(ctx, strings.NewReader(sent), "COPY copied FROM STDIN")
		require.NoError(t, err)
		_, err = one.PgConn().CopyTo(ctx, received, "COPY copied TO STDOUT")
		require.NoError(t, err)
		require.Equal(t, sent, received.String())

		waiting := other.PgConn().Exec(ctx, "SELECT pg_advisory_lock(1)")
		c.await("the statement to wait", func(context.Context) error {
			return one.QueryRow(ctx, "SELECT 1 FROM pg_locks WHERE NOT granted").Scan(nil)
		})
		require.NoError(t, other.PgConn().CancelRequest(ctx))
		var refusal *pgconn.PgError
		require.ErrorAs(t, waiting.Close(), &refusal)
		require.Equal(t, "57014", refusal.Code)
		return one
	}
	listener := features()
	require.NoError(t, c.Machine(c.awaitHealthy()).Freeze())
	features()
	limited, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := listener.WaitForNotification(limited)
	require.Error(t, err)
	require.NoError(t, limited.Err(), "the session on the former primary must end")
}

// TestProxyEndsSessionsOnlyOnADeadHost stalls a COPY on a healthy primary, and then kills all hosts,
// so that no successor ends the sessions.
func TestProxyEndsSessionsOnlyOnADeadHost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c, ctx := startCluster(t), t.Context()
	url := c.startProxy()("pgx")
	busy, idle := connect(t, url), connect(t, url)
	_, err := busy.Exec(ctx, "CREATE TABLE stalled (line text CHECK (line <> 'wait' OR pg_sleep(20) IS NOT NULL))")
	require.NoError(t, err)
	rows := "wait\n" + strings.Repeat(strings.Repeat("x", 1000)+"\n", 50_000) // more than the sockets can buffer
	_, err = busy.PgConn().CopyFrom(ctx, strings.NewReader(rows), "COPY stalled FROM STDIN")
	require.NoError(t, err)

	limited, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	running := busy.PgConn().Exec(limited, "SELECT pg_sleep(3600)")
	c.await("the statement to start", func(context.Context) error {
		return idle.QueryRow(ctx, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'").Scan(nil)
	})
	primary := c.awaitHealthy()
	for _, node := range append(replicasOf(primary), primary) {
		c.killHost(node)
	}
	killed := time.Now()
	require.Error(t, idle.Ping(limited))
	t.Logf("a new statement failed after %.1f s", time.Since(killed).Seconds())
	require.Error(t, running.Close())
	t.Logf("a running statement failed after %.1f s", time.Since(killed).Seconds())
	require.NoError(t, limited.Err())
}

// BenchmarkProxy prints the cost of the proxy for docs/benchmarks.md.
func BenchmarkProxy(b *testing.B) {
	c := startCluster(b)
	proxied := c.startProxy()
	names, urls := []string{"Direct", "Proxy", "PgBouncer"}, []string{c.verifiedURL("libpq"), proxied("libpq"), c.startPgBouncer()}
	pgbench := func(args string, url string) float64 {
		out, err := exec.Command(filepath.Join(c.binDir, "pgbench"), append(strings.Fields(args), url)...).CombinedOutput()
		require.NoError(b, err, "%s", out)
		rate, _ := strconv.ParseFloat(strings.TrimPrefix(regexp.MustCompile(`tps = \S+`).FindString(string(out)), "tps = "), 64) // -i prints none.
		return rate
	}
	pgbench("-i -s 4", urls[0])
	for _, load := range []string{"-S -c 1", "-S -c 8", "-N -c 8"} {
		rates := make([][]float64, len(urls))
		for range 5 {
			for i, url := range urls {
				rates[i] = append(rates[i], pgbench("-n -T 2 "+load, url))
			}
		}
		line := []string{load}
		for i, name := range names {
			line = append(line, fmt.Sprintf("%s: %.0f (%.2f)", name, median(rates[i]), median(rates[i])/median(rates[0])))
		}
		b.Log(line)
	}

	c.Must("n1", "edit-config", "--yes", "--wait", "--pg", "max_connections=1100")
	c.Must("n1", "restart", "--yes")
	for _, count := range []int{0, 1000} {
		url := proxied("pgx")
		for range count { // The large value fills the buffers of both directions.
			require.NoError(b, connect(b, url).QueryRow(b.Context(), "SELECT $1::text", strings.Repeat("x", 64<<10)).Scan(nil))
		}
		used, err := testbed.Machine{Dir: filepath.Join(c.Dir, "proxy")}.Usage()
		require.NoError(b, err)
		b.Logf("peak RSS with %d connections: %d MiB", count, used.PeakRSS>>20)
	}
}
