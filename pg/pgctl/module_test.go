package pgctl_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// withModule builds the module, and returns the option that preloads it.
func withModule(t *testing.T) func(*pgctl.Config) {
	t.Helper()
	version, err := pgctl.Version(needPostgres(t))
	require.NoError(t, err)
	dir := filepath.Join(testbed.Dir(t), "modules")
	require.NoError(t, testbed.BuildModules(t.Context(), dir))
	if _, err := os.Stat(filepath.Join(dir, strconv.Itoa(version/10000))); err != nil {
		testbed.Skipf(t, "a C compiler and PostgreSQL's headers; run make build")
	}
	return func(cfg *pgctl.Config) {
		cfg.CommitModule = []string{"/nonexistent/pghad_hold.so", filepath.Join(dir, "{major}", "pghad_hold.so")}
		cfg.Parameters = maps.Collect(maps.All(cfg.Parameters))
		cfg.Parameters["max_prepared_transactions"], cfg.Parameters["max_connections"] = "5", "20"
	}
}

// waiter is a session whose last statement is waiting for a standby.
type waiter struct {
	conn     *pgconn.PgConn
	result   chan error
	warnings atomic.Int32
}

func (n *node) startWaiter(statements ...string) (*waiter, error) {
	w := &waiter{result: make(chan error, 1)}
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", n.cfg.StateDir, n.cfg.Port))
	require.NoError(n.tb, err)
	cfg.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) { w.warnings.Add(1) }
	ctx := n.ctx()
	if w.conn, err = pgconn.ConnectConfig(ctx, cfg); err != nil {
		return nil, err
	}
	n.tb.Cleanup(func() { _ = w.conn.Conn().Close() })
	go func() {
		var err error
		for _, statement := range statements {
			err = errors.Join(err, w.conn.Exec(ctx, statement).Close())
		}
		w.result <- err
	}()
	return w, nil
}

// interrupt starts a waiter, signals it twice, and returns once it has reacted.
func (n *node) interrupt(signal syscall.Signal, statements ...string) *waiter {
	w, err := n.startWaiter(statements...)
	require.NoError(n.tb, err)
	pid := int(w.conn.PID())
	n.await("the commit to wait", func() bool {
		return n.sql(fmt.Sprint("SELECT wait_event FROM pg_stat_activity WHERE pid = ", pid)) == "SyncRep"
	})
	for range 2 {
		_ = syscall.Kill(pid, signal) // An unprotected backend may have exited.
		n.await("the backend to sleep", func() bool { stat, err := procfs.Read(pid); return err != nil || stat.State == 'S' })
	}
	return w
}

func TestCommitModuleHoldsCommits(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a", withModule(t))
	b := newStandby(t, "b", a, withModule(t))
	require.True(t, a.status().ProtectsCommits && b.status().ProtectsCommits)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	const insert, quiet = "INSERT INTO t VALUES (1)", "SET log_min_messages = panic; SET client_min_messages = error"
	a.sql("BEGIN;" + insert + "; PREPARE TRANSACTION 'commit'; BEGIN;" + insert + "; PREPARE TRANSACTION 'abort'")
	a.requireSync("b")
	canceled := []*waiter{
		a.interrupt(syscall.SIGINT, quiet, insert),
		a.interrupt(syscall.SIGINT, insert),
		a.interrupt(syscall.SIGINT, "BEGIN; SET LOCAL log_min_messages = log", insert, "COMMIT"),
		a.interrupt(syscall.SIGINT, "DO $$ BEGIN "+insert+"; COMMIT; END $$"),
		a.interrupt(syscall.SIGINT, quiet, "BEGIN", insert, "PREPARE TRANSACTION 'prepare'"),
		a.interrupt(syscall.SIGINT, quiet, "COMMIT PREPARED 'commit'"),
		a.interrupt(syscall.SIGINT, quiet, "ROLLBACK PREPARED 'abort'"),
	}
	terminated := a.interrupt(syscall.SIGTERM, insert)
	require.Equal(t, "8", a.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
	require.Equal(t, "0", a.sql("SELECT count(*) FROM t"))
	require.NoError(t, a.SelfCheck(a.ctx()), "the controller's own commits do not wait")

	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	for i, w := range canceled {
		require.NoError(t, <-w.result, i)
		require.Zero(t, w.warnings.Load(), i)
	}
	require.Error(t, <-terminated.result)
	require.Equal(t, "6", a.sql("SELECT count(*) FROM t"))
	require.NotContains(t, a.log(), "canceling")
	require.NoError(t, canceled[0].conn.Exec(a.ctx(), "DO $$ BEGIN RAISE WARNING 'unwanted'; END $$").Close())
	require.NotContains(t, a.log(), "unwanted", "the session has its log level back")

	// A shutdown waits for the commit, and its client never sees a success.
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	stopped := a.interrupt(syscall.SIGINT, insert)
	brief, cancel := context.WithTimeout(a.ctx(), 500*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, a.Stop(brief, pg.StopFast), context.DeadlineExceeded)
	require.Empty(t, stopped.result)
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.Error(t, <-stopped.result)
}

// TestCommitModuleWithoutSlots fills even the superusers' slots with waiting commits.
func TestCommitModuleWithoutSlots(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	a.requireSync("absent")
	require.NoError(t, a.Close())
	a.await("the sessions to exit", func() bool {
		return a.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'") == "1"
	})
	waiters := []*waiter{a.interrupt(syscall.SIGINT, "INSERT INTO t VALUES (1)")}
	a.await("all slots to be taken", func() bool {
		if w, err := a.startWaiter("INSERT INTO t VALUES (1)"); err == nil {
			waiters = append(waiters, w)
		}
		return len(waiters) == 20
	})
	a.open()
	require.True(t, a.status().ProtectsCommits)
	require.NoError(t, a.SelfCheck(a.ctx()))
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	for _, w := range waiters {
		require.NoError(t, <-w.result)
	}
}

func TestCommitModuleKeepsTheUsersLibraries(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	for _, step := range []struct{ change, want string }{
		{"COPY (SELECT 'shared_preload_libraries = auto_explain') TO PROGRAM 'tee extra.conf; echo include extra.conf >>postgresql.conf'", "auto_explain"},
		{"ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements, auto_explain", "pg_stat_statements, auto_explain"},
		{"COPY (SELECT) TO PROGRAM 'tee extra.conf postgresql.auto.conf'", ""},
	} {
		a.sql(strings.Replace(step.change, "include extra.conf", `"include ''extra.conf''"`, 1))
		a.sql("SELECT pg_reload_conf()")
		a.await("a pending restart", func() bool { return slices.Contains(a.status().Pending, "shared_preload_libraries") })
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
		require.NoError(t, a.OpenGate(a.ctx())) // reloads the files
		require.True(t, a.status().ProtectsCommits)
		require.Empty(t, a.status().Pending)
		require.Equal(t, step.want, a.sql("SHOW shared_preload_libraries"))
		require.Equal(t, step.want != "", a.sql("SELECT name FROM pg_settings WHERE name = 'auto_explain.log_analyze'") != "")
	}
	named, _ := exec.Command("grep", "-rl", "pghad_hold", a.cfg.DataDir).CombinedOutput()
	require.Empty(t, string(named), "a copy of the data must start without the module")
}

// TestCommitModuleIsOptional also shows that the other tests would notice a missing protection.
func TestCommitModuleIsOptional(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	broken := filepath.Join(testbed.Dir(t), "pghad_hold.so")
	require.NoError(t, os.WriteFile(broken, []byte("not a library"), 0o644))
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.CommitModule, cfg.Parameters = []string{broken, "$libdir/missing"}, map[string]string{"pghad_hold.active": "on"}
	})
	require.False(t, a.status().ProtectsCommits)
	require.ErrorContains(t, pgctl.CheckCommitModule(a.ctx(), a.cfg), broken)
	a.requireSync("absent")
	w := a.interrupt(syscall.SIGINT, "INSERT INTO t VALUES (1)")
	require.NoError(t, <-w.result)
	require.EqualValues(t, 1, w.warnings.Load())
}
