package pgctl_test

import (
	"cmp"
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
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// downloadingHeaders keeps parallel tests from downloading into the same cache.
var downloadingHeaders sync.Mutex

// withModule builds the module, and returns the option that preloads it. Only a missing compiler
// skips the test.
func withModule(t *testing.T) func(*pgctl.Config) {
	t.Helper()
	version, err := bindir.Version(needPostgres(t))
	require.NoError(t, err)
	testbed.Need(t, cmp.Or(os.Getenv("CC"), "cc"), "scripts/install-deps")
	dir := filepath.Join(testbed.Dir(t), "modules")
	require.NoError(t, testbed.BuildModules(t.Context(), dir))
	built := filepath.Join(dir, strconv.Itoa(version/10000))
	if _, err := os.Stat(built); err != nil {
		downloadingHeaders.Lock()
		defer downloadingHeaders.Unlock()
		output, err := exec.CommandContext(t.Context(), "../../scripts/module", dir).CombinedOutput()
		require.NoError(t, err, "%s", output)
		require.DirExists(t, built, "%s", output)
	}
	return func(cfg *pgctl.Config) {
		cfg.NoCommitModule = false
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
	n.signalTwice(pid, signal)
	return w
}

// signalTwice returns once a waiting process has reacted to both signals.
func (n *node) signalTwice(pid int, signal syscall.Signal) {
	for range 2 {
		_ = syscall.Kill(pid, signal) // An unprotected backend may have exited.
		n.await("the backend to sleep", func() bool { stat, err := procfs.Read(pid); return err != nil || stat.State == 'S' })
	}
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

// TestCommitModuleDoesNotWaitForTheCheckpointer freezes the checkpointer, which then postpones the
// reload as it does during a long checkpoint.
func TestCommitModuleDoesNotWaitForTheCheckpointer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const insert = "INSERT INTO t VALUES (1)"
	a := newPrimary(t, "a", withModule(t))
	checkpointer, err := strconv.Atoi(a.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = syscall.Kill(checkpointer, syscall.SIGCONT) })
	for range 2 {
		a.await("the checkpointer to hold no lock", func() bool {
			return a.sql(fmt.Sprint("SELECT wait_event FROM pg_stat_activity WHERE pid = ", checkpointer)) == "CheckpointerMain"
		})
		require.NoError(t, syscall.Kill(checkpointer, syscall.SIGSTOP))
		require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"absent"}}))
		a.sql("SET ROLE pg_monitor; SET pghad_hold.require_standbys = on")
		a.sql(insert) // The setting alone has no effect, nor has the request of another role.
		_, err = a.SyncView(a.ctx())
		require.NoError(t, err)
		w := a.interrupt(0, insert)

		require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
		a.sql("SET pghad_hold.require_standbys = on")
		require.Equal(t, "1", a.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), "only the checkpointer releases commits")
		require.NoError(t, syscall.Kill(checkpointer, syscall.SIGCONT))
		require.NoError(t, <-w.result)
	}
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
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Parameters = map[string]string{"pghad_hold.active": "on"} })
	a.reopenWith(func(cfg *pgctl.Config) {
		cfg.NoCommitModule, cfg.CommitModule = false, []string{"$libdir/missing", broken}
	})
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	require.False(t, a.status().ProtectsCommits)
	require.ErrorContains(t, pgctl.Inspect(a.cfg).CheckCommitModule(a.ctx()), broken)
	a.requireSync("absent")
	w := a.interrupt(syscall.SIGINT, "INSERT INTO t VALUES (1)")
	require.NoError(t, <-w.result)
	require.EqualValues(t, 1, w.warnings.Load())
}

func TestCommitModuleExitsWithThePostmaster(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	a.requireSync("absent")
	w := a.interrupt(syscall.SIGINT, "INSERT INTO t VALUES (1)")
	a.crash()
	require.Error(t, <-w.result)
	require.Zero(t, w.warnings.Load(), "the backend has left the wait")
}

// TestCommitModuleDiscardsRepeatedCancels verifies that a cancel for a held commit does not abort the
// work that follows it.
func TestCommitModuleDiscardsRepeatedCancels(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	a.requireSync("absent")
	w := a.interrupt(syscall.SIGINT, "DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; PERFORM pg_sleep(0.01); END $$")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.NoError(t, <-w.result)
}

// TestCommitModuleMustBePreloaded verifies that a single session cannot appear to be protected.
func TestCommitModuleMustBePreloaded(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var cfg pgctl.Config
	withModule(t)(&cfg)
	a := newPrimary(t, "a")
	_, err := a.trySQL("LOAD '" + strings.Replace(cfg.CommitModule[1], "{major}", strconv.Itoa(a.status().Version/10000), 1) + "'")
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	require.True(t, ok, err)
	require.Equal(t, "55000", refusal.Code)
}

// TestCommitModuleWithAnotherLayout builds a module that reads another field of PGPROC, as it would
// with the headers of another build of PostgreSQL.
func TestCommitModuleWithAnotherLayout(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	preload := withModule(t) // also downloads the headers
	root := testbed.Dir(t)
	const build = `set -e
mkdir -p "$0/scripts" "$0/internal/postgres/module" "$0/.cache/module"
cp scripts/module "$0/scripts"
sed 's/MyProc->syncRepState/MyProc->tempNamespaceId/' internal/postgres/module/pghad_hold.c >"$0/internal/postgres/module/pghad_hold.c"
ln -s "$PWD/.cache/postgres" "$0/.cache"
for dir in .cache/module/*; do mkdir "$0/$dir"; ln -s "$PWD/$dir/debian" "$0/$dir"; done
"$0/scripts/module" --offline "$0/modules"`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", build, root)
	cmd.Dir = "../.."
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	a := newPrimary(t, "a", preload, func(cfg *pgctl.Config) {
		cfg.NoCommitModule = false
		cfg.CommitModule = []string{filepath.Join(root, "modules", "{major}", "pghad_hold.so")}
	})
	require.True(t, a.status().ProtectsCommits)
	a.requireSync("absent")
	w := a.interrupt(syscall.SIGINT, "INSERT INTO t VALUES (1)")
	<-w.result //nolint:errcheck // The second cancel may or may not arrive in time.
	require.EqualValues(t, 1, w.warnings.Load())
}

// TestCommitModuleHoldsApplyWorkers covers a subscription that commits a prepared transaction right
// after a reload has turned off the logging of warnings.
func TestCommitModuleHoldsApplyWorkers(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, initialLevel := range []string{"warning", "error"} {
		t.Run(initialLevel, func(t *testing.T) {
			t.Parallel()
			configure := func(cfg *pgctl.Config) {
				cfg.Parameters["wal_level"] = "logical"
				cfg.Parameters["log_min_messages"] = initialLevel
			}
			publisher := newPrimary(t, "a", withModule(t), configure)
			if publisher.status().Version < 150000 {
				t.Skip("subscriptions apply prepared transactions since PostgreSQL 15")
			}
			subscriber := newPrimary(t, "a", withModule(t), configure)
			publisher.sql("CREATE PUBLICATION p FOR TABLE t")
			subscriber.sql(fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION 'host=%s port=%d user=postgres dbname=postgres' PUBLICATION p "+
				"WITH (two_phase, copy_data = off)", publisher.cfg.StateDir, publisher.cfg.Port))
			subscriber.await("two-phase commit", func() bool { return subscriber.sql("SELECT subtwophasestate FROM pg_subscription") == "e" })
			publisher.sql("BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'x'")
			subscriber.await("the prepared transaction", func() bool { return subscriber.sql("SELECT gid FROM pg_prepared_xacts") != "" })
			subscriber.sql("ALTER SYSTEM SET log_min_messages = error")
			subscriber.requireSync("absent")
			for range 2 { // The worker reloads after it has handled a message.
				subscriber.sql("SELECT pg_reload_conf()")
				publisher.sql("SELECT pg_logical_emit_message(true, 'test', '')")
			}
			publisher.sql("COMMIT PREPARED 'x'")
			const waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
			subscriber.await("the commit to wait", func() bool { return subscriber.sql(waiting) != "" })
			pid := subscriber.sql(waiting)
			subscriber.signalTwice(atoi(t, pid), syscall.SIGTERM)
			require.Equal(t, "0", subscriber.sql("SELECT count(*) FROM t"))
			require.Equal(t, pid, subscriber.sql(waiting))
		})
	}
}

// TestCommitModuleWithLargeSegments also covers the trial start, which needs the same control file.
func TestCommitModuleWithLargeSegments(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t), func(cfg *pgctl.Config) { cfg.InitArgs = append(fullSegmentArgs(), "--wal-segsize=64") })
	require.True(t, a.status().ProtectsCommits)
	require.NoError(t, pgctl.Inspect(a.cfg).CheckCommitModule(a.ctx()))
	if a.status().Version < 150000 {
		return
	}
	for _, tc := range unstartableParameters {
		require.ErrorIs(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: tc.parameters}), pg.ErrParameter, tc.parameters)
	}
}

func TestCommitModuleNeedsNoTemporaryDirectory(t *testing.T) {
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	t.Setenv("TMPDIR", "/nonexistent")
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.True(t, a.status().ProtectsCommits)
	require.NoDirExists(t, filepath.Join(a.cfg.StateDir, "try-module"))
}
