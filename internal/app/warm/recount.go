package warm

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// recountDelay is the interval at which the node checks for a new term. It acts the second time that it
	// sees one, when clients have reconnected.
	recountDelay = 15 * time.Second
	// coldTimeout limits the wait for a warm cache, because some servers always read from disk.
	coldTimeout = 30 * time.Minute
)

// Recount analyzes the tables after each promotion, until ctx is canceled. PostgreSQL does not replicate
// the counters of dead rows, so autovacuum would otherwise ignore those from before the promotion.
func (w *Warmer) Recount(ctx context.Context) {
	var current, done uint64 // terms
	for delay := recountDelay; timectx.Pause(ctx, delay) == nil; {
		status := w.Status()
		previous := current
		current = status.Term
		isEstablished := current != 0 && current == previous // see recountDelay
		isServing := status.Records != nil && status.Server.GateOpen
		if !isEstablished || !isServing || current == done {
			delay = recountDelay
			continue
		}
		term, _ := status.Records.History.Value.Find(current)
		since, err := time.Parse(time.RFC3339, term.At)
		if err == nil && term.Cause != stored.CauseCreated && w.Analyzes() {
			err = recount(ctx, w.Server, since)
		}
		if err == nil {
			done = current
			delay = recountDelay
		} else if ctx.Err() == nil {
			delay = min(2*delay, coldTimeout)
			w.Logger.InfoContext(ctx, "could not count the dead rows of all tables after the promotion; retrying later", "error", err)
		}
	}
}

// uncountedQuery throttles the session to 1,000 reads a second, and returns a statement for each table
// without a count since the given time. It omits those that autovacuum would not analyze, because their
// plans might change, and small catalogs. Without ONLY, PostgreSQL 18 would also analyze a table's children.
const uncountedQuery = `SET vacuum_cost_delay = 20; SET vacuum_cost_limit = 200; SET vacuum_cost_page_miss = 10;
SET lock_timeout = '1s';
SELECT CASE WHEN current_setting('server_version_num')::int >= 180000 THEN 'ANALYZE ONLY ' ELSE 'ANALYZE ' END || oid::regclass
FROM pg_class
WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND oid <> 'pg_statistic'::regclass
 AND relpages > CASE WHEN oid < 16384 THEN 1024 ELSE 0 END
 AND NOT EXISTS (SELECT FROM pg_options_to_table(reloptions)
  WHERE CASE WHEN option_name = 'autovacuum_enabled' THEN NOT option_value::bool END)
 AND greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid), '-infinity')
  < to_timestamp(%d)
ORDER BY relpages`

// readingQuery returns a row if a client is waiting for the disk.
const readingQuery = `SELECT FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'pghad'
 AND wait_event IN ('DataFileRead', 'AioIoCompletion') LIMIT 1`

// yieldQuery terminates a session that makes another one wait, as PostgreSQL does with autovacuum. Commands
// such as DROP DATABASE hold a lock on the database while they wait for its sessions.
const yieldQuery = `SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a
WHERE pid = %d AND EXISTS (SELECT FROM pg_locks l
 WHERE CASE WHEN granted
  THEN classid = 'pg_database'::regclass AND objid = datid AND mode IN ('ShareLock', 'AccessExclusiveLock')
  ELSE a.pid = ANY (pg_blocking_pids(l.pid)) END)`

// recount analyzes one table at a time. It can be repeated after an error, and then skips the finished ones.
func recount(ctx context.Context, server client.Server, since time.Time) error {
	monitor, err := server(ctx, "")
	if err != nil {
		return err
	}
	defer monitor.Close(ctx) //nolint:errcheck // nothing was written
	const quietSamples = 20
	for quiet := 0; quiet < quietSamples && time.Since(since) < coldTimeout; quiet++ {
		rows, err := client.Query(ctx, monitor, readingQuery)
		if err != nil {
			return err
		}
		pause := pollInterval / quietSamples
		if len(rows) > 0 {
			quiet = 0
			pause = pollInterval
		}
		if err := timectx.Pause(ctx, pause); err != nil {
			return err
		}
	}
	rows, err := client.Query(ctx, monitor, "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND current_setting('autovacuum')::bool")
	for _, row := range rows {
		if failed := recountDatabase(ctx, server, monitor, row[0], since); failed != nil {
			err = fmt.Errorf("database %s: %w", row[0], failed)
		}
	}
	return err
}

func recountDatabase(ctx context.Context, server client.Server, monitor *pgconn.PgConn, database string, since time.Time) error {
	conn, err := server(ctx, database)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // every statement has committed
	working, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer func() {
		stop()
		watcher.Wait()
	}()
	yield := fmt.Sprintf(yieldQuery, conn.PID())
	watcher.Go(func() {
		for timectx.Pause(working, pollInterval/2) == nil {
			if _, err := client.Query(ctx, monitor, yield); err != nil {
				stop()
			}
		}
	})
	tables, err := client.Query(working, conn, fmt.Sprintf(uncountedQuery, since.Unix()))
	for _, table := range tables {
		_, failed := client.Query(working, conn, table[0])
		if err == nil { // Report the first error, but try the other tables.
			err = failed
		}
	}
	return err
}
