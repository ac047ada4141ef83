package clients_test

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	writersDir = "../../../../.cache/drivers" // see scripts/drivers

	// Each writer's second statement outlasts the usual timeouts, which the recipes must not have.
	itemsSQL = `CREATE TABLE items (id bigserial PRIMARY KEY, writer text, n bigint);
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_sleep(35); RETURN NULL; END$$;
CREATE TRIGGER slow AFTER INSERT ON items FOR EACH ROW WHEN (NEW.n = 2) EXECUTE FUNCTION slow()`
)

var driverNames = []string{"jdbc", "psycopg", "sqlalchemy", "django", "asyncpg", "node-postgres", "ent", "sqlx", "lib/pq"}

// writer is a process that runs a recipe of docs/drivers.md.
type writer struct {
	name string
	stop func()

	mu           sync.Mutex
	acknowledged []int64
	times        []time.Time // of the acknowledged commits
	failures     []string
}

// TestDrivers runs every driver on each of its routes. Each must work without an error on a
// healthy cluster, and commit again while the old primary's host is still dead. The test prints the
// table for docs/benchmarks.md.
func TestDrivers(t *testing.T) {
	prove.Only(t, "drivers")
	require.FileExists(t, filepath.Join(writersDir, "writer"), "run scripts/drivers first")
	c := startCluster(t)
	_, observer := c.follow(1, slog.DiscardHandler)
	_, err := observer.Exec(t.Context(), itemsSQL)
	require.NoError(t, err)
	proxied := c.startProxy()
	var writers []*writer
	for _, driver := range driverNames {
		writers = append(writers, c.startWriter(nil, driver, "proxy", proxied(driver)))
	}
	table := []string{"| Driver | Route | Switchover | Dead host | Dead host, worst | Frozen host |", "|---|---|---|---|---|---|"}
	table = append(table, c.measureWriters(observer, writers, true, func(time.Time) {})...)

	writers = c.startWriters()
	unprotected := c.startWriter(nil, "jdbc", "direct", c.verifiedURL("jdbc"))
	c.awaitCommits([]*writer{unprotected})
	require.Empty(t, unprotected.errors())
	var control string
	table = append(table, c.measureWriters(observer, writers, false, func(start time.Time) {
		_ = timectx.Pause(t.Context(), time.Minute-time.Since(start))
		control = fmt.Sprintf("Without the kernel settings, a direct JDBC client waited for %.0f s of the %.0f s that it was observed.",
			unprotected.longestWait(start).Seconds(), time.Since(start).Seconds())
		unprotected.stop()
	})...)
	load, _ := os.ReadFile("/proc/loadavg")
	pooler, err := exec.Command(testbed.Need(t, "pgbouncer", "scripts/install-deps test"), "--version").Output()
	require.NoError(t, err)
	report := fmt.Sprintf("%s\n\nMedians of %d events, measured on %s with %s on %d CPUs at a load average of %s.\n%s\n",
		strings.Join(table, "\n"), *repeats, time.Now().Format(time.DateOnly), strings.Split(string(pooler), "\n")[0], runtime.NumCPU(),
		strings.Fields(string(load))[1], control)
	t.Logf("seconds without a commit:\n%s", report)
	require.NoError(t, os.WriteFile(filepath.Join(writersDir, "drivers.txt"), []byte(report), 0o600))
}

// measureWriters repeats each event on the primary, verifies the writers' rows, and returns their lines of
// the table. It calls whileDead during the first failure.
func (c *cluster) measureWriters(observer *pgxpool.Pool, writers []*writer, freeze bool, whileDead func(since time.Time)) (table []string) {
	t, primary := c.tb, c.awaitHealthy() // The URLs list this host first, which is the slowest case.
	c.awaitCommits(writers)
	for _, w := range writers {
		require.Empty(t, w.errors(), w.name)
	}
	dead, frozen, planned := map[*writer][]float64{}, map[*writer][]float64{}, map[*writer][]float64{}
	measure := func(results map[*writer][]float64, cause func()) time.Time {
		c.awaitSettled()
		c.awaitVerifiedWAL()
		c.awaitCommits(writers)
		start := time.Now()
		cause()
		c.awaitCommits(writers)
		for _, w := range writers {
			results[w] = append(results[w], w.longestWait(start).Seconds())
		}
		return start
	}
	for round := range *repeats {
		if freeze {
			measure(frozen, func() { require.NoError(t, c.Machine(primary).Freeze()) })
			require.NoError(t, c.Machine(primary).Thaw())
			c.awaitSettled()
			primary = c.awaitHealthy()
		}
		var heal func()
		start := measure(dead, func() {
			heal = c.cut(testbed.Cut{From: []string{primary}})
			require.NoError(t, c.Machine(primary).Kill(t.Context()))
		})
		if round == 0 {
			whileDead(start)
		}
		heal()
		c.Start(primary)
		c.awaitHealthy()
		measure(planned, func() { c.Must(primary, "switchover", "--yes", "--to", primary) })
		require.Equal(t, primary, c.awaitHealthy())
	}
	for _, w := range writers {
		w.stop()
		var missing, duplicated int
		require.NoError(t, observer.QueryRow(t.Context(), `SELECT
  (SELECT count(*) FROM (SELECT unnest($2::bigint[]) EXCEPT SELECT n FROM items WHERE writer = $1) AS missing),
  count(n) - count(DISTINCT n) FROM items WHERE writer = $1`, w.name, w.acknowledged).Scan(&missing, &duplicated))
		require.Zero(t, missing, w.name)
		require.Zero(t, duplicated, w.name)
		if strings.HasSuffix(w.name, "pgxha") {
			require.Empty(t, w.errors(), w.name)
		}
		last := "–"
		if freeze {
			last = fmt.Sprintf("%.1f", median(frozen[w]))
		}
		table = append(table, fmt.Sprintf("| %s | %.1f | %.1f | %.1f | %s |", w.name, median(planned[w]), median(dead[w]), slices.Max(dead[w]), last))
	}
	t.Log(strings.Join(table, "\n"))
	return table
}

// startWriters starts each recipe on each route that can detect a dead host.
func (c *cluster) startWriters() (writers []*writer) {
	pooler, err := pgx.ParseConfig(c.startPgBouncer())
	require.NoError(c.tb, err)
	tuned, err := c.Net.Host(c.tb.Context(), "app")
	require.NoError(c.tb, err)
	require.NoError(c.tb, tuned.Do(exec.Command("sh", "-e", filepath.Join(writersDir, "kernel.sh")).Run))
	for _, driver := range driverNames {
		url := c.Must("n1", "dsn", "--url", "--driver", driver, "--pgbouncer")
		writers = append(writers, c.startWriter(nil, driver, "PgBouncer", strings.Replace(url, ":6432/", fmt.Sprintf(":%d/", pooler.Port), 1)))
		switch driver {
		case "jdbc":
			writers = append(writers, c.startWriter(tuned, driver, "direct, with the kernel settings", c.verifiedURL(driver)))
		case "node-postgres", "lib/pq":
			w := c.startWriter(nil, driver, "one node", c.verifiedURL(driver, "--node", c.awaitHealthy()))
			w.stop()
			require.Empty(c.tb, w.errors())
		case "ent", "sqlx":
			writers = append(writers, c.startWriter(nil, driver, "pgxha", c.verifiedURL(driver)))
		default:
			writers = append(writers, c.startWriter(nil, driver, "direct", c.verifiedURL(driver)))
		}
	}
	return writers
}

// verifiedURL returns a driver's URL, which must verify the server.
func (c *cluster) verifiedURL(driver string, flags ...string) string {
	url := c.Must("n1", append([]string{"dsn", "--url", "--driver", driver}, flags...)...)
	require.Contains(c.tb, url, "sslmode=verify-full")
	return url
}

// startWriter starts a writer on the given host, or on that of the test if host is nil, and waits
// for its first commit.
func (c *cluster) startWriter(host *testbed.Host, driver, route, url string) *writer {
	program := []string{"python/bin/python", "writer.py"}
	switch driver {
	case "jdbc":
		program = []string{"java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", "./*:.", "Writer"}
	case "node-postgres":
		program = []string{"node", "writer.js"}
	case "ent", "sqlx", "lib/pq":
		program = []string{"./writer"}
	}
	w := &writer{name: driver + " | " + route}
	var log strings.Builder
	cmd := exec.Command(program[0], append(program[1:], driver, w.name, url)...)
	cmd.Dir, cmd.Stderr = writersDir, &log
	out, err := cmd.StdoutPipe()
	require.NoError(c.tb, err)
	require.NoError(c.tb, host.Do(cmd.Start))
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			w.record(lines.Text())
		}
	})
	w.stop = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		reading.Wait()
		_ = cmd.Wait()
	})
	c.tb.Cleanup(func() {
		if w.stop(); c.tb.Failed() {
			c.tb.Logf("%s: %d commits; %.1000s\n%.2000s", w.name, len(w.times), strings.Join(w.errors(), "\n"), &log)
		}
	})
	c.await("a commit of "+w.name, func(context.Context) error { return w.hasCommitted(1, time.Time{}) })
	return w
}

// awaitCommits waits for enough new commits of each writer to use all connections of its pool.
func (c *cluster) awaitCommits(writers []*writer) {
	c.tb.Helper()
	since := time.Now()
	for _, w := range writers {
		c.await("commits of "+w.name, func(context.Context) error { return w.hasCommitted(30, since) })
	}
}

func (w *writer) record(line string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n, err := strconv.ParseInt(line, 10, 64); err == nil {
		w.acknowledged, w.times = append(w.acknowledged, n), append(w.times, time.Now())
	} else {
		w.failures = append(w.failures, line)
	}
}

func (w *writer) errors() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.failures)
}

func (w *writer) hasCommitted(count int, since time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.times) < count || w.times[len(w.times)-count].Before(since) {
		return fmt.Errorf("fewer than %d commits", count)
	}
	return nil
}

// longestWait returns the longest time without a commit between since and now.
func (w *writer) longestWait(since time.Time) (longest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, at := range w.times {
		if at.After(since) {
			longest, since = max(longest, at.Sub(since)), at
		}
	}
	return max(longest, time.Since(since))
}
