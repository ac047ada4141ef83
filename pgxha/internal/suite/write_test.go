package suite_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/watch"
	"github.com/pghad/pghad/pgxha"
)

const (
	pollInterval = 20 * time.Millisecond
	// endedByFunction is part of the error for a function that commits or rolls back.
	endedByFunction = "must not commit or roll back"
)

// sqlState returns the SQLSTATE of a server error, or "" for any other error.
func sqlState(err error) string {
	if server, ok := errors.AsType[*pgconn.PgError](err); ok {
		return server.Code
	}
	return ""
}

// fixture is a server with an unprivileged application role, and a pool for that role.
type fixture struct {
	*pgxha.Cluster

	t      *testing.T
	server *testbed.PostgresServer
	pool   *pgxpool.Pool
	// onCommit, if set, replaces the next write of a COMMIT that follows the application's function.
	onCommit atomic.Pointer[func(conn net.Conn, message []byte)]
	runs     atomic.Int32
	tracer   pgx.QueryTracer // for the next call of connect
}

// newFixture creates a fixture whose agent is too old to report the primary.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	old := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(old.Close)
	f := &fixture{t: t, server: startServer(t)}
	f.connect(old.URL)
	return f
}

// newGuidedFixture creates a fixture whose agent reports the server as the primary.
func newGuidedFixture(t *testing.T, tracer pgx.QueryTracer) (*fixture, *fakeAgent) {
	t.Helper()
	f, agent := &fixture{t: t, server: startServer(t), tracer: tracer}, startAgent(t)
	f.connect(agent.url)
	f.announce(agent, f.server, 1, watch.Open)
	return f, agent
}

func startServer(t *testing.T) *testbed.PostgresServer {
	t.Helper()
	server := testbed.StartPostgres(t, nil)
	_, err := server.Query(t.Context(), `CREATE ROLE app LOGIN PASSWORD 'app'; GRANT CREATE ON DATABASE postgres TO app;
CREATE TABLE rows (id int); CREATE TABLE uniques (id int UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON rows, uniques TO app`)
	require.NoError(t, err)
	return server
}

func (f *fixture) connect(agents ...string) {
	f.t.Helper()
	cfg, err := pgxpool.ParseConfig(fmt.Sprintf("postgresql://app:app@%s/postgres?sslmode=disable&pool_max_conns=4&client_min_messages=error", f.server.Address()))
	require.NoError(f.t, err)
	cfg.ConnConfig.Tracer = f.tracer
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &faultyConn{Conn: conn, f: f}, nil
	}
	f.Cluster, err = pgxha.Follow(cfg, pgxha.Config{Agents: agents, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(f.t, err)
	f.t.Cleanup(f.Close)
	f.pool, err = pgxpool.NewWithConfig(f.t.Context(), cfg)
	require.NoError(f.t, err)
	f.t.Cleanup(f.pool.Close)
}

// faultyConn passes the connection to the fixture's onCommit function, and is then broken for the
// client. The server's side stays open until that function closes it.
type faultyConn struct {
	net.Conn

	f      *fixture
	broken atomic.Bool
}

func (c *faultyConn) Write(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, net.ErrClosed
	}
	if len(p) > 5 && bytes.HasPrefix(p[5:], []byte("SET LOCAL client_min_messages")) || bytes.Contains(p, []byte("pghad_commit")) {
		if fault := c.f.onCommit.Swap(nil); fault != nil {
			c.broken.Store(true)
			(*fault)(c.Conn, bytes.Clone(p))
			return len(p), nil
		}
	}
	return c.Conn.Write(p)
}

func (c *faultyConn) Read(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Read(p)
}

func (c *faultyConn) Close() error {
	if c.broken.Load() {
		return nil
	}
	return c.Conn.Close()
}

// SetDeadline has no effect on a broken connection, so that a delayed message is still delivered.
func (c *faultyConn) SetDeadline(deadline time.Time) error {
	if c.broken.Load() {
		return nil
	}
	return c.Conn.SetDeadline(deadline)
}

func (f *fixture) breakNextCommit(fault func(conn net.Conn, message []byte)) {
	f.onCommit.Store(&fault)
}

// stopPipelining makes the pool's connection record its transactions in a separate round trip, as
// earlier releases always did.
func (f *fixture) stopPipelining() {
	f.t.Helper()
	_, err := f.Write(f.t.Context(), f.pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
		_, err := tx.Exec(f.t.Context(), "SET TRANSACTION READ ONLY")
		return err
	})
	require.NoError(f.t, err)
}

// loseReply delivers COMMIT and discards the reply.
func loseReply(conn net.Conn, message []byte) {
	_, _ = conn.Write(message)
	_, _ = conn.Read(make([]byte, 1024))
	_ = conn.Close()
}

// insert inserts a row with Write. The table has no unique constraint, so duplicates are visible.
func (f *fixture) insert(ctx context.Context, id int) (pgxha.Token, error) {
	return f.Write(ctx, f.pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
		f.runs.Add(1)
		_, err := tx.Exec(ctx, "INSERT INTO rows VALUES ($1)", id)
		return err
	})
}

// startInsert runs insert in the background.
func (f *fixture) startInsert(ctx context.Context, id int) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := f.insert(ctx, id)
		done <- err
	}()
	return done
}

// sql runs statements as the superuser and returns the first value.
func (f *fixture) sql(statements string) string {
	f.t.Helper()
	values, err := f.server.Query(f.t.Context(), statements)
	require.NoError(f.t, err)
	return append(values, "")[0]
}

func (f *fixture) requireRows(id int, want string) {
	f.t.Helper()
	require.Equal(f.t, want, f.sql(fmt.Sprint("SELECT count(*) FROM rows WHERE id = ", id)))
}

// awaitSession waits until a session matches the condition on pg_stat_activity, and returns its PID.
// It fails if done receives a value first.
func (f *fixture) awaitSession(condition string, done <-chan error) (pid string) {
	f.t.Helper()
	require.NoError(f.t, testbed.Until(f.t.Context(), pollInterval, condition, func(context.Context) error {
		require.Empty(f.t, done, "Write returned too early")
		if pid = f.sql("SELECT pid FROM pg_stat_activity WHERE usename = 'app' AND " + condition); pid == "" {
			return errors.New("no such session")
		}
		return nil
	}))
	return pid
}

// requireStandby makes commits wait for a standby that does not exist, or ends that wait.
func (f *fixture) requireStandby(name string) {
	f.t.Helper()
	f.sql("ALTER SYSTEM SET synchronous_standby_names = '" + name + "'")
	f.sql("SELECT pg_reload_conf()")
	require.NoError(f.t, testbed.Until(f.t.Context(), pollInterval, "the reload", func(context.Context) error {
		if f.sql("SHOW synchronous_standby_names") != name {
			return errors.New("not applied")
		}
		return nil
	}))
	f.sql("CHECKPOINT") // The checkpointer applies the setting.
}

// TestExactlyOnce breaks the connection in every phase of a commit.
func TestExactlyOnce(t *testing.T) {
	t.Parallel()
	shared, _ := newGuidedFixture(t, nil)
	id := 0
	run := func(name string, test func(t *testing.T, f *fixture)) {
		t.Run(name, func(t *testing.T) {
			id++
			shared.t = t
			shared.pool.Reset()
			_, err := shared.insert(t.Context(), 0)
			require.NoError(t, err)
			shared.runs.Store(0)
			test(t, shared)
		})
	}

	run("reply is lost", func(t *testing.T, f *fixture) {
		f.breakNextCommit(loseReply)
		token, err := f.insert(t.Context(), id)
		require.NoError(t, err)
		require.NotEmpty(t, token)
		f.requireRows(id, "1")
		require.EqualValues(t, 1, f.runs.Load())
	})
	run("commit is lost", func(t *testing.T, f *fixture) {
		f.breakNextCommit(func(conn net.Conn, _ []byte) { _ = conn.Close() })
		_, err := f.insert(t.Context(), id)
		require.NoError(t, err)
		f.requireRows(id, "1")
		require.EqualValues(t, 2, f.runs.Load())
	})
	for name, meanwhile := range map[string]string{"commit is overtaken": "SELECT 1", "commit arrives after the deletion": "DELETE FROM pghad.commit_markers"} {
		run(name, func(t *testing.T, f *fixture) {
			var deliver func()
			f.breakNextCommit(func(conn net.Conn, message []byte) { deliver = func() { loseReply(conn, message) } })
			_, err := f.insert(t.Context(), id)
			require.NoError(t, err)
			require.EqualValues(t, 2, f.runs.Load())
			f.sql(meanwhile)
			deliver()
			f.requireRows(id, "1")
		})
	}
	run("pipelined commit is slow", func(t *testing.T, f *fixture) {
		deliver := make(chan func(), 1)
		f.breakNextCommit(func(conn net.Conn, message []byte) {
			split := bytes.Index(message, []byte("pghad_commit"))
			_, _ = conn.Write(message[:split])
			f.awaitSession("EXISTS (SELECT FROM pghad.commit_markers WHERE xmax = backend_xid)", nil)
			deliver <- func() { loseReply(conn, message[split:]) }
		})
		done := f.startInsert(t.Context(), id)
		delayed := sync.OnceFunc(<-deliver)
		defer delayed()
		f.awaitSession("wait_event_type = 'Lock'", done)
		delayed()
		require.NoError(t, <-done)
		f.requireRows(id, "1")
	})
	run("earlier token is settled", func(t *testing.T, f *fixture) {
		token, err := f.insert(t.Context(), 0)
		require.NoError(t, err)
		f.requireSettled(token, true)
		_, err = f.insert(t.Context(), id)
		require.NoError(t, err)
		f.requireRows(id, "1")
		f.requireSettled(token, true)
	})
	run("one transaction ID", func(t *testing.T, f *fixture) {
		_, err := f.insert(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, "1", f.sql(fmt.Sprint("SELECT count(*) FROM rows r JOIN pghad.commit_markers m ON r.xmin = m.xmin WHERE r.id = ", id)))
	})
	run("commit is delayed", func(t *testing.T, f *fixture) {
		f.stopPipelining()
		deliver := make(chan func(), 1)
		f.breakNextCommit(func(conn net.Conn, message []byte) { deliver <- func() { loseReply(conn, message) } })
		done := f.startInsert(t.Context(), id)
		delayed := sync.OnceFunc(<-deliver)
		defer delayed()
		f.awaitSession("wait_event_type = 'Lock'", done)
		delayed()
		require.NoError(t, <-done)
		f.requireRows(id, "1")
	})
	run("context ends", func(t *testing.T, f *fixture) {
		ctx, cancel := context.WithCancel(t.Context())
		f.breakNextCommit(func(conn net.Conn, message []byte) { loseReply(conn, message); cancel() })
		token, err := f.insert(ctx, id)
		require.ErrorIs(t, err, pgxha.ErrOutcomeUnknown)
		require.ErrorIs(t, err, context.Canceled)
		f.requireRows(id, "1")
		f.requireSettled(token, true)
	})
	run("context ends and commit is lost", func(t *testing.T, f *fixture) {
		ctx, cancel := context.WithCancel(t.Context())
		f.breakNextCommit(func(conn net.Conn, _ []byte) { _ = conn.Close(); cancel() })
		token, err := f.insert(ctx, id)
		require.ErrorIs(t, err, pgxha.ErrOutcomeUnknown)
		f.requireSettled(token, false)
		f.requireRows(id, "0")
	})
	run("database/sql", func(t *testing.T, f *fixture) {
		db, before := f.OpenDB(f.pool), f.Stat()
		defer func() { require.NoError(t, db.Close()) }()
		for i, fault := range []func(net.Conn, []byte){loseReply, func(conn net.Conn, _ []byte) { _ = conn.Close() }} {
			f.breakNextCommit(fault)
			_, err := db.Write(t.Context(), nil, func(tx *sql.Tx) error {
				f.runs.Add(1)
				_, err := tx.ExecContext(t.Context(), "INSERT INTO rows VALUES ($1)", id)
				return err
			})
			require.NoError(t, err)
			f.requireRows(id, strconv.Itoa(i+1))
		}
		require.EqualValues(t, 3, f.runs.Load())
		after := f.Stat()
		require.Equal(t, []int64{1, 2}, []int64{after.Retries - before.Retries, after.ResolvedCommits - before.ResolvedCommits})
	})
	run("read-only", func(t *testing.T, f *fixture) {
		readOnly := func(statements string) (pgxha.Token, error) {
			f.stopPipelining()
			f.breakNextCommit(loseReply)
			return f.Write(t.Context(), f.pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
				_, err := tx.Exec(t.Context(), statements+"; SET TRANSACTION READ ONLY")
				return err
			})
		}
		token, err := readOnly("SELECT")
		require.NoError(t, err)
		require.Empty(t, token)
		_, err = readOnly(fmt.Sprintf("INSERT INTO rows VALUES (%d)", id))
		require.ErrorIs(t, err, pgxha.ErrOutcomeUnknown)
		require.ErrorIs(t, err, pgxha.ErrNoMarker)
		f.requireRows(id, "1")
	})
	run("marker is deleted", func(t *testing.T, f *fixture) {
		f.breakNextCommit(func(conn net.Conn, message []byte) {
			loseReply(conn, message)
			f.sql("DELETE FROM pghad.commit_markers")
		})
		_, err := f.insert(t.Context(), id)
		require.ErrorIs(t, err, pgxha.ErrOutcomeUnknown)
		require.ErrorIs(t, err, pgxha.ErrNoMarker)
		f.requireRows(id, "1")
	})
	run("session is terminated", func(t *testing.T, f *fixture) {
		_, err := f.Write(t.Context(), f.pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), "INSERT INTO rows VALUES ($1)", id)
			if err == nil && f.runs.Add(1) == 1 {
				_, err = tx.Exec(t.Context(), "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")
			}
			return err
		})
		require.NoError(t, err)
		f.requireRows(id, "1")
	})
	run("wait for standbys is canceled", func(t *testing.T, f *fixture) {
		f.requireStandby("absent")
		defer f.requireStandby("")
		done := f.startInsert(t.Context(), id)
		f.sql("SELECT pg_cancel_backend(" + f.awaitSession("wait_event = 'SyncRep'", done) + ")")
		// The commit is now visible but not replicated, so the resolution must wait as well, even if
		// its own wait is canceled.
		resolving := "wait_event = 'SyncRep' AND query LIKE '%RETURNING seq%'"
		first := f.awaitSession(resolving, done)
		f.sql("SELECT pg_cancel_backend(" + first + ")")
		f.awaitSession(resolving+" AND pid <> "+first, done)
		f.requireStandby("")
		require.NoError(t, <-done)
		f.requireRows(id, "1")
	})
	run("context ends during the wait for standbys", func(t *testing.T, f *fixture) {
		f.requireStandby("absent")
		defer f.requireStandby("")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := f.startInsert(ctx, id)
		f.awaitSession("wait_event = 'SyncRep'", done)
		cancel()
		require.ErrorIs(t, <-done, pgxha.ErrOutcomeUnknown)
		f.awaitNoConnections() // pgx has had its chance to send a cancel request
		f.requireRows(id, "0")
	})
}

// requireSettled settles a token twice, with a Cluster and a pool of its own.
func (f *fixture) requireSettled(token pgxha.Token, want bool) {
	f.t.Helper()
	other, agent := &fixture{t: f.t, server: f.server}, startAgent(f.t)
	other.connect(agent.url)
	other.announce(agent, f.server, 1, watch.Open)
	for range 2 {
		committed, err := other.Settle(f.t.Context(), other.pool, token)
		require.NoError(f.t, err)
		require.Equal(f.t, want, committed)
	}
}

func (f *fixture) awaitNoConnections() {
	f.t.Helper()
	require.NoError(f.t, testbed.Until(f.t.Context(), pollInterval, "the pool to close its connections", func(context.Context) error {
		if f.pool.Stat().TotalConns() > 0 {
			return errors.New("still open")
		}
		return nil
	}))
}

// TestWriteErrors verifies which errors Write retries, and that it reports the others unchanged.
func TestWriteErrors(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx := t.Context()
	write := func(options pgx.TxOptions, fn func(pgx.Tx) error) error {
		f.runs.Store(0)
		_, err := f.Write(ctx, f.pool, options, func(tx pgx.Tx) error {
			f.runs.Add(1)
			return fn(tx)
		})
		return err
	}
	exec := func(sql string) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, sql)
			return err
		}
	}

	// Concurrent first uses create the table, even on connections that have cached its absence.
	// Serializable transactions that touch different data do not conflict on it.
	var conns []*pgxpool.Conn
	for range 4 {
		conn, err := f.pool.Acquire(ctx)
		require.NoError(t, err)
		_, err = conn.Exec(ctx, "CREATE TEMPORARY TABLE warm (); DROP SCHEMA IF EXISTS pghad")
		require.NoError(t, err)
		conns = append(conns, conn)
	}
	for _, conn := range conns {
		conn.Release()
	}
	var started, finished sync.WaitGroup
	started.Add(4)
	errs := make([]error, 4)
	for i := range errs {
		finished.Go(func() {
			arrive := sync.OnceFunc(started.Done)
			defer arrive()
			_, errs[i] = f.Write(ctx, f.pool, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error {
				f.runs.Add(1)
				arrive()
				started.Wait()
				return exec("INSERT INTO rows SELECT 9 WHERE current_setting('transaction_isolation') = 'serializable'")(tx)
			})
		})
	}
	finished.Wait()
	require.NoError(t, errors.Join(errs...))
	require.EqualValues(t, 4, f.runs.Load())
	f.requireRows(9, "4")

	mine := errors.New("insufficient funds")
	for name, test := range map[string]struct {
		fn    func(pgx.Tx) error
		is    error
		text  string
		state string
		runs  int
	}{
		"application error": {fn: func(tx pgx.Tx) error { return errors.Join(exec("INSERT INTO rows VALUES (1)")(tx), mine) }, is: mine},
		"error at commit":   {fn: exec("INSERT INTO rows VALUES (1); INSERT INTO uniques VALUES (1), (1)"), state: "23505"},
		"ignored error":     {fn: func(tx pgx.Tx) error { _ = exec("INSERT INTO rows VALUES (1); SELECT 1/0")(tx); return nil }, is: pgx.ErrTxCommitRollback},
		"Commit method":     {fn: func(tx pgx.Tx) error { return tx.Commit(ctx) }, text: endedByFunction},
		"Rollback method":   {fn: func(tx pgx.Tx) error { _ = exec("INSERT INTO rows VALUES (1)")(tx); _ = tx.Rollback(ctx); return nil }, text: endedByFunction},
		"COMMIT statement":  {fn: exec("COMMIT"), is: pgxha.ErrOutcomeUnknown},
		"always terminated": {fn: exec("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)"), state: "57P01", runs: 10},
		"own timeout": {is: context.DeadlineExceeded, fn: func(tx pgx.Tx) error {
			brief, cancel := context.WithTimeout(ctx, pollInterval)
			defer cancel()
			_, err := tx.Exec(brief, "SELECT pg_sleep(60)")
			return err
		}},
	} {
		err := write(pgx.TxOptions{}, test.fn)
		require.ErrorContains(t, err, test.text, name)
		if test.is != nil {
			require.ErrorIs(t, err, test.is, name)
		}
		require.Equal(t, test.state, sqlState(err), name)
		require.Equal(t, name == "COMMIT statement", errors.Is(err, pgxha.ErrOutcomeUnknown), name)
		require.EqualValues(t, max(test.runs, 1), f.runs.Load(), name)
	}
	f.requireRows(1, "0")

	require.NoError(t, write(pgx.TxOptions{}, func(tx pgx.Tx) error {
		if f.runs.Load() == 1 {
			return exec("DO $$BEGIN RAISE serialization_failure; END$$")(tx)
		}
		return nil
	}))
	require.Error(t, write(pgx.TxOptions{CommitQuery: "COMMIT AND CHAIN"}, exec("SELECT")))
	require.Zero(t, f.runs.Load())

	// Write recovers if its table disappears.
	f.sql("DROP SCHEMA pghad CASCADE")
	require.NoError(t, write(pgx.TxOptions{}, exec("SELECT")))

	// A new connection deletes only the expired markers.
	f.sql("INSERT INTO pghad.commit_markers VALUES ('old', 1, now() - interval '25 h'), ('recent', 1, now() - interval '23 h')")
	f.pool.Reset()
	require.NoError(t, write(pgx.TxOptions{}, exec("SELECT")))
	require.Equal(t, "recent", f.sql("SELECT string_agg(id, ',') FROM pghad.commit_markers WHERE id IN ('old', 'recent')"))

	// Permanent errors are not retried.
	f.sql("DROP SCHEMA pghad CASCADE; REVOKE CREATE ON DATABASE postgres FROM app")
	f.pool.Reset()
	require.Equal(t, "42501", sqlState(write(pgx.TxOptions{}, exec("SELECT"))))
	f.sql("ALTER ROLE app PASSWORD 'changed'")
	f.pool.Reset()
	require.Equal(t, "28P01", sqlState(write(pgx.TxOptions{}, exec("SELECT"))))
}
