package clients_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pgxha"
)

var (
	repeats = flag.Int("events", 2, "the `number` of times that a test causes each kind of event")
	only    = flag.String("kinds", "", "a `regexp` that selects the kinds of events")
)

// event is something that happens to the primary. Its function returns another function that
// repairs the damage.
type event struct {
	name    string
	planned bool
	cause   func(c *cluster, primary string) (repair func())
}

var events = []event{
	{"switchover", true, func(c *cluster, primary string) func() {
		c.Must(primary, "switchover", "--yes")
		return func() {}
	}},
	{"rolling restart", true, func(c *cluster, primary string) func() {
		c.Must(primary, "restart", "--yes")
		return func() {}
	}},
	{"host killed", false, func(c *cluster, primary string) func() {
		require.NoError(c.tb, c.Machine(primary).Kill(c.tb.Context()))
		return func() { c.Start(primary) }
	}},
	{"host frozen", false, func(c *cluster, primary string) func() {
		require.NoError(c.tb, c.Machine(primary).Freeze())
		return func() { require.NoError(c.tb, c.Machine(primary).Thaw()) }
	}},
	{"host cut off", false, func(c *cluster, primary string) func() {
		// The replies are lost first, so that some transactions commit without the client's knowledge.
		replies := c.cut(testbed.Cut{From: []string{primary}, To: []string{testbed.Clients}, OneWay: true})
		_ = timectx.Pause(c.tb.Context(), thinkTime)
		all := c.cut(testbed.Cut{From: []string{primary}})
		return func() { all(); replies() }
	}},
}

// The clients. Each connection pauses for thinkTime before COMMIT, so that every event finds open
// transactions, and for up to maxPause between transactions. Half of the Go clients use database/sql.
const (
	viaPgBouncer = "pgbench through PgBouncer"
	viaPool      = "Go pool"
	viaWrite     = "Go Write and Read"

	thinkTime = 50 * time.Millisecond
	maxPause  = 200 * time.Millisecond

	// The table has no unique constraint, so that a transaction that commits twice leaves two rows.
	tableSQL  = "CREATE TABLE requests (client text, worker int, id bigint, at timestamptz DEFAULT clock_timestamp()); CREATE INDEX ON requests (id); CREATE INDEX ON requests (at)"
	insertSQL = "INSERT INTO requests VALUES ($1, $2, $3)"
)

var clients = []string{viaPgBouncer, viaPool, viaWrite}

// results collects the outcomes of the clients' requests.
type results struct {
	slog.Handler // counts the resolved commits

	ids, reads, replicaReads, stale, pgbenchDone atomic.Int64

	mu           sync.Mutex
	failures     map[string][]error // by client
	acknowledged []int64
	resolved     map[string]int // by outcome
}

func (r *results) Enabled(context.Context, slog.Level) bool { return true }

func (r *results) Handle(_ context.Context, record slog.Record) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for attribute := range record.Attrs {
		if attribute.Key == "committed" {
			r.resolved[attribute.Value.String()]++
		}
	}
	return nil
}

// add records the outcome of a request. The ID is 0 if the request has none.
func (r *results) add(client string, id int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.failures[client] = append(r.failures[client], err)
	} else if id != 0 {
		r.acknowledged = append(r.acknowledged, id)
	}
}

// takeFailures returns the failures since the previous call.
func (r *results) takeFailures() map[string][]error {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken := r.failures
	r.failures = map[string][]error{}
	return taken
}

// TestEvents runs all clients through each kind of event and prints what they experienced. Planned
// events must fail no request, and failures of a host at most the one request that each connection
// has in flight. Write and Read must never fail.
func TestEvents(t *testing.T) {
	prove.Only(t, "applications")
	require.Positive(t, *repeats, "invalid value for -events")
	c, ctx := startCluster(t), t.Context()
	_, observer := c.follow(1, slog.DiscardHandler)
	_, err := observer.Exec(ctx, tableSQL)
	require.NoError(t, err)
	r := &results{Handler: slog.DiscardHandler, failures: map[string][]error{}, resolved: map[string]int{}}
	stop := c.startClients(r)
	defer stop()
	c.awaitProgress(observer)

	type cell struct{ event, client string }
	counts, waits, pgbenchFailed := map[cell][]int{}, map[cell][]float64{}, 0
	selected := slices.DeleteFunc(slices.Clone(events), func(e event) bool { return !regexp.MustCompile(*only).MatchString(e.name) })
	for round := 1; round <= *repeats; round++ {
		for _, e := range selected {
			primary := c.awaitHealthy()
			c.awaitVerifiedWAL()
			start := time.Now()
			c.awaitProgress(observer)
			repair := e.cause(c, primary)
			c.awaitProgress(observer)
			repair()
			c.awaitHealthy()
			c.awaitProgress(observer)
			failures := r.takeFailures()
			pgbenchFailed += len(failures[viaPgBouncer])
			line := fmt.Sprintf("%s %d (%.0f s)", e.name, round, time.Since(start).Seconds())
			for _, client := range clients {
				allowed := connections
				if e.planned || client == viaWrite {
					allowed = 0
				}
				assert.LessOrEqual(t, len(failures[client]), allowed, "%s %d, %s: %v", e.name, round, client, errors.Join(failures[client]...))
				at, seconds := cell{e.name, client}, c.waits(observer, client, start)
				counts[at], waits[at] = append(counts[at], len(failures[client])), append(waits[at], seconds...)
				line += fmt.Sprintf("; %s: %d failed, %.2f s", client, len(failures[client]), median(seconds)) //nolint:perfsprint // one line of the log
			}
			t.Log(line)
		}
	}
	stop()

	var table strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(columns, "event\tclient\tfailed requests\tmost in one event\tmedian wait\tlongest wait")
	for _, e := range selected {
		for _, client := range clients {
			at, total := cell{e.name, client}, 0
			for _, count := range counts[at] {
				total += count
			}
			_, _ = fmt.Fprintf(columns, "%s\t%s\t%d\t%d\t%.2f s\t%.2f s\n", e.name, client, total, slices.Max(counts[at]), median(waits[at]), slices.Max(waits[at]))
		}
	}
	require.NoError(t, columns.Flush())
	load, _ := os.ReadFile("/proc/loadavg")
	t.Logf("%d of each event; load average %.17s\n%s", *repeats, load, &table)
	t.Logf("%d acknowledged Go transactions; unanswered commits: %d had committed, %d had not; %d reads with a token, %d on replicas",
		len(r.acknowledged), r.resolved["true"], r.resolved["false"], r.reads.Load(), r.replicaReads.Load())

	var missing, duplicated, pgbenchRows int64
	require.NoError(t, observer.QueryRow(ctx, `SELECT
  (SELECT count(*) FROM (SELECT unnest($1::bigint[]) EXCEPT SELECT id FROM requests) AS missing),
  count(id) - count(DISTINCT id), count(*) FILTER (WHERE id IS NULL) FROM requests`, r.acknowledged).Scan(&missing, &duplicated, &pgbenchRows))
	assert.Empty(t, r.takeFailures())
	assert.Zero(t, missing, "acknowledged rows are missing")
	assert.Zero(t, duplicated, "rows are duplicated")
	assert.Zero(t, r.stale.Load(), "reads with a token were stale")
	assert.Positive(t, r.replicaReads.Load())
	assert.GreaterOrEqual(t, pgbenchRows, r.pgbenchDone.Load(), "rows of pgbench are missing")
	assert.LessOrEqual(t, pgbenchRows, r.pgbenchDone.Load()+int64(pgbenchFailed), "rows of pgbench are duplicated")
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// awaitProgress waits until every connection of every client has committed a new transaction.
func (c *cluster) awaitProgress(observer *pgxpool.Pool) {
	c.tb.Helper()
	since := time.Now()
	c.await("all clients to commit", func(ctx context.Context) error {
		var working int
		err := observer.QueryRow(ctx, "SELECT count(DISTINCT (client, worker)) FROM requests WHERE at > $1", since).Scan(&working)
		if err == nil && working < len(clients)*connections {
			err = fmt.Errorf("only %d connections have committed", working)
		}
		return err
	})
}

// waits returns, for each connection of a client, the longest interval in seconds between two of its
// committed transactions since the given time. The interval includes the client's own pauses.
func (c *cluster) waits(observer *pgxpool.Pool, client string, since time.Time) (seconds []float64) {
	c.tb.Helper()
	require.NoError(c.tb, observer.QueryRow(c.tb.Context(), `SELECT array_agg(longest) FROM (
  SELECT extract(epoch FROM max(gap))::float8 AS longest FROM (
    SELECT worker, at - lag(at) OVER (PARTITION BY worker ORDER BY at) AS gap FROM requests WHERE client = $1 AND at > $2
  ) AS gaps GROUP BY worker) AS workers`, client, since).Scan(&seconds))
	return seconds
}

// startClients starts all clients. The returned function lets their current requests finish.
func (c *cluster) startClients(r *results) (stop func()) {
	running, cancel := context.WithCancel(c.tb.Context())
	var workers sync.WaitGroup
	url, script := c.startPgBouncer(), filepath.Join(c.Dir, "script.sql")
	start := func(request func(ctx context.Context, worker int)) {
		for worker := range connections {
			workers.Go(func() {
				for running.Err() == nil {
					ctx, cancel := context.WithTimeout(c.tb.Context(), waitTimeout)
					request(ctx, worker)
					cancel()
					_ = timectx.Pause(running, rand.N(maxPause))
				}
			})
		}
	}
	insert := func(ctx context.Context, client string, worker int, id int64) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, insertSQL, client, worker, id)
			_ = timectx.Pause(ctx, thinkTime)
			return err
		}
	}

	insertWithSQL := func(ctx context.Context, client string, worker int, id int64) func(*sql.Tx) error {
		return func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, insertSQL, client, worker, id)
			_ = timectx.Pause(ctx, thinkTime)
			return err
		}
	}

	plain, pool := c.follow(connections, slog.DiscardHandler)
	db := c.openDB(plain, pool)
	start(func(ctx context.Context, worker int) {
		if id := r.ids.Add(1); worker%2 == 0 {
			r.add(viaPool, id, pgx.BeginFunc(ctx, pool, insert(ctx, viaPool, worker, id)))
		} else {
			r.add(viaPool, id, beginSQLFunc(ctx, db.DB, insertWithSQL(ctx, viaPool, worker, id)))
		}
	})

	followed, writers := c.follow(connections, r)
	writersDB := c.openDB(followed, writers)
	start(func(ctx context.Context, worker int) {
		var (
			id    = r.ids.Add(1)
			token pgxha.Token
			err   error
		)
		if worker%2 == 0 {
			token, err = followed.Write(ctx, writers, pgx.TxOptions{}, insert(ctx, viaWrite, worker, id))
		} else {
			token, err = writersDB.Write(ctx, nil, insertWithSQL(ctx, viaWrite, worker, id))
		}
		if r.add(viaWrite, id, err); err != nil {
			return
		}
		var found, replica bool
		err = followed.Read(ctx, writers, token, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, "SELECT count(*) > 0, pg_is_in_recovery() FROM requests WHERE id = $1", id).Scan(&found, &replica)
		})
		if r.add(viaWrite, 0, err); err != nil {
			return
		}
		r.reads.Add(1)
		if replica {
			r.replicaReads.Add(1)
		}
		if !found {
			r.stale.Add(1)
		}
	})

	// pgbench does not reconnect, so each connection is a process that is restarted after a failure.
	require.NoError(c.tb, os.WriteFile(script, fmt.Appendf(nil, `\set pause random(0, %d)
BEGIN;
INSERT INTO requests VALUES ('%s', :worker);
\sleep %d ms
COMMIT;
\sleep :pause ms
`, maxPause.Milliseconds(), viaPgBouncer, thinkTime.Milliseconds()), 0o600))
	processed := regexp.MustCompile(`actually processed: (\d+)`)
	start(func(_ context.Context, worker int) {
		cmd := exec.CommandContext(running, filepath.Join(c.binDir, "pgbench"), "-n", "-T", "86400", "-f", script, "-D", fmt.Sprint("worker=", worker), url)
		cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGALRM) }, waitTimeout // as if -T had expired
		out, err := cmd.CombinedOutput()
		if count := processed.FindSubmatch(out); count != nil {
			done, _ := strconv.ParseInt(string(count[1]), 10, 64)
			r.pgbenchDone.Add(done)
		}
		if cmd.ProcessState != nil && !cmd.ProcessState.Success() || err != nil && running.Err() == nil {
			r.add(viaPgBouncer, 0, fmt.Errorf("%w: %.300s", err, out))
		}
	})
	return func() { cancel(); workers.Wait() }
}

// startPgBouncer starts a driven PgBouncer and returns the application's connection string.
func (c *cluster) startPgBouncer() string {
	login, err := pgx.ParseConfig(c.url)
	require.NoError(c.tb, err)
	cfg := testbed.PgBouncerConfig{
		Dir: filepath.Join(c.Dir, "pgbouncer"), User: login.User, Password: login.Password, Database: login.Database,
		CAFile: c.caFile(), Binary: c.Binary,
	}
	for _, node := range nodes {
		cfg.Agents = append(cfg.Agents, c.agent(node))
	}
	p, err := testbed.NewPgBouncer(cfg)
	if errors.Is(err, testbed.ErrNoPgBouncer) && os.Getenv("CI") != "true" {
		testbed.Skipf(c.tb, "%v", err)
	}
	require.NoError(c.tb, err)
	c.tb.Cleanup(func() {
		if c.tb.Failed() {
			c.tb.Logf("%s\n%s", p.Driver.LogTail(), p.LogTail())
		}
		require.NoError(c.tb, p.Close())
	})
	require.NoError(c.tb, p.StartDriven(c.tb.Context()))
	return p.Conn
}
