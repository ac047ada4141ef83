package pgctl_test

import (
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestStandbyKeepsRequiredParameters verifies that a parameter that is lowered on all servers takes
// effect on a standby only after the primary has applied it, and does not prevent the standby from
// starting before then.
func TestStandbyKeepsRequiredParameters(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Parameters["max_connections"] = "45"
		cfg.Parameters["max_worker_processes"] = "11"
		cfg.Parameters["max_wal_senders"] = "17"
		cfg.Parameters["max_prepared_transactions"] = "3"
		cfg.Parameters["max_locks_per_transaction"] = "170"
	})
	b := newStandby(t, "b", a) // configured with max_connections = 30 and the defaults
	for name, want := range map[string]string{
		"max_connections": "45", "max_worker_processes": "11", "max_wal_senders": "17",
		"max_prepared_transactions": "3", "max_locks_per_transaction": "170",
	} {
		require.Equal(t, want, b.sql("SHOW "+name))
	}
	lower := pgctl.Settings{NoCommitModule: true, Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "30", "autovacuum": "off"}}
	higher := pgctl.Settings{NoCommitModule: true, Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "60", "autovacuum": "off"}}
	restart := func(n *node, standby bool) {
		require.NoError(t, n.Stop(n.ctx(), pg.StopFast))
		if standby {
			require.NoError(t, n.StartStandby(n.ctx(), a.up("b")))
			return
		}
		require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	}
	require.NoError(t, b.Reconfigure(b.ctx(), lower))
	restart(b, true)
	require.Equal(t, "45", b.sql("SHOW max_connections"))
	require.NotContains(t, b.status().Pending, "max_connections", "a restart would not change the value yet")

	require.NoError(t, a.Reconfigure(a.ctx(), lower))
	restart(a, false)
	require.Equal(t, "30", a.sql("SHOW max_connections"))
	b.awaitStreaming(a)
	b.await("the standby reports a pending restart", func() bool { return slices.Contains(b.status().Pending, "max_connections") })
	restart(b, true)
	require.Equal(t, "30", b.sql("SHOW max_connections"))
	require.Empty(t, b.status().Pending)

	// A higher value is not held back, so it can be applied to the standby first.
	require.NoError(t, b.Reconfigure(b.ctx(), higher))
	restart(b, true)
	require.Equal(t, "60", b.sql("SHOW max_connections"))
}

// restartWith restarts a primary with settings from ALTER SYSTEM, and commits a row in a new table.
func (n *node) restartWith(table string, settings ...string) {
	n.tb.Helper()
	for _, setting := range settings {
		n.sql("ALTER SYSTEM SET " + setting)
	}
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
	require.NoError(n.tb, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	n.sql("CREATE TABLE " + table + " AS SELECT 1")
}

func (n *node) awaitTable(table string) {
	n.tb.Helper()
	n.await("the table "+table, func() bool {
		_, err := n.trySQL("TABLE " + table)
		return err == nil
	})
}

// TestStandbyFollowsRaisedLimits verifies that a standby reports each low limit, or on PostgreSQL 13
// an exit that is no crash, and that a start raises the limits wherever they were configured.
func TestStandbyFollowsRaisedLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	version := b.status().Version
	b.sql("ALTER SYSTEM SET max_worker_processes = '0x9'")
	included := filepath.Join(b.cfg.DataDir, "included.conf")
	require.NoError(t, os.WriteFile(included, []byte("max_locks_per_transaction = 10\n"), 0o644))
	main, err := os.OpenFile(filepath.Join(b.cfg.DataDir, "postgresql.conf"), os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	_, err = main.WriteString("max_locks_per_transaction = 500\ninclude 'included.conf'\n")
	require.NoError(t, err)
	require.NoError(t, main.Close())

	a.restartWith("raised", "max_connections = 45", "max_worker_processes = 11", "max_wal_senders = 17",
		"max_prepared_transactions = 3", "max_locks_per_transaction = 170")
	if version < 140000 {
		b.await("the exit", func() bool { return b.status().Ended() })
		require.Equal(t, pg.ProcessStopped, b.status().Process)
	} else {
		b.await("the pause", func() bool { return b.status().ReplayPaused })
		require.Len(t, b.status().LowLimits, 5)
		require.Subset(t, b.status().Pending, b.status().LowLimits)
		require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	}
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.awaitTable("raised")
	require.Empty(t, b.status().Pending)

	b.sql("SELECT pg_wal_replay_pause()")
	require.Empty(t, b.status().LowLimits, "an operator's pause has nothing to do with limits")
}

// TestCrashWhilePausedForLimits verifies that a pause does not excuse a crash.
func TestCrashWhilePausedForLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	if b.status().Version < 140000 {
		t.Skip("PostgreSQL 13 does not pause")
	}
	a.restartWith("raised", "max_connections = 45")
	b.await("the pause", func() bool { return len(b.status().LowLimits) > 0 })
	require.NoError(t, syscall.Kill(b.status().Postgres, syscall.SIGKILL))
	b.await("the exit", func() bool { return b.status().Ended() })
	require.Equal(t, pg.ProcessCrashed, b.status().Process)
}

// TestFenceRaisesLimits verifies that a fence and a promotion get past several changes of the limits in
// WAL that a standby has not replayed. One change lowers a limit and raises another.
func TestFenceRaisesLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, c := range map[string]struct{ delayed, adopted, crashed bool }{
		"paused":  {},
		"adopted": {adopted: true},
		"delayed": {delayed: true},
		"crashed": {crashed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			var errorLog testlog.Buffer
			b := newStandby(t, "b", a, func(cfg *pgctl.Config) {
				cfg.Logger = slog.New(slog.NewTextHandler(&errorLog, &slog.HandlerOptions{Level: slog.LevelError}))
			})
			// A standby that does not replay never reconnects, so it gets the WAL as files.
			require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
			a.sql("CREATE TABLE before AS SELECT 1")
			a.restartWith("first", "max_connections = 45")
			a.restartWith("second", "max_connections = 30", "max_prepared_transactions = 3")
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			copyWAL(t, a, b)
			if c.delayed {
				delay := maps.Clone(b.cfg.Parameters)
				delay["recovery_min_apply_delay"] = "1h"
				require.NoError(t, b.Reconfigure(b.ctx(), pgctl.Settings{Parameters: delay}))
			}
			require.NoError(t, b.StartStandby(b.ctx(), pg.Upstream{}))
			if c.adopted {
				b.await("the end of replay", func() bool {
					_, err := b.trySQL("TABLE second") // on PostgreSQL 13, the start may have raised all limits
					return err == nil || b.status().ReplayPaused || b.status().Ended()
				})
				require.NoError(t, b.Close())
				b.open()
			}
			require.NoError(t, b.Fence(b.ctx()))
			if c.crashed {
				require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
				require.NoError(t, b.Fence(b.ctx()))
			}
			_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
			require.NoError(t, err)
			require.Equal(t, "1", b.sql("TABLE second"))
			require.Empty(t, errorLog.String(), "an exit for low limits is not a crash")
		})
	}
}

// TestFenceResumesOnlyAHarmlessPause verifies that replay stays paused unless the fence can rule out
// a pause for limits, after which the server would exit.
func TestFenceResumesOnlyAHarmlessPause(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newStandby(t, "b", newPrimary(t, "a"))
	b.sql("SELECT pg_wal_replay_pause()")
	pausedAfter := func(waitEvent string) bool {
		require.NoError(t, b.ResumeReplay(b.ctx(), waitEvent))
		return b.sql("SELECT pg_is_wal_replay_paused()") == "t"
	}
	require.True(t, pausedAfter(""), "the startup process may be replaying the record with the new limits")

	signal := filepath.Join(b.cfg.DataDir, "standby.signal")
	require.NoError(t, os.Remove(signal))
	require.True(t, pausedAfter("RecoveryPause"), "the required limits are unknown")

	b.place(signal, "")
	require.False(t, pausedAfter("RecoveryPause"))
}

func TestRaisingLimitsKeepsAccessClosed(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newIsolatedStandby(t, newPrimary(t, "a"))
	require.NoError(t, b.RestartSealed(b.ctx()))
	require.NoError(t, b.RaiseLimits(b.ctx()))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.connect("client")
	var refusal *pgconn.PgError
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, "28000", refusal.Code)
}

// TestOnlyAStandbyHasLowLimits covers a primary that starts with lower values than its control file has.
func TestOnlyAStandbyHasLowLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	lowered := map[string]int{"max_connections": 1}
	require.Contains(t, b.LowLimitsWith(lowered), "max_connections")
	require.Empty(t, a.LowLimitsWith(lowered))
}

// copyWAL copies the WAL segments of one stopped server to another.
func copyWAL(t *testing.T, from, to *node) {
	t.Helper()
	segments, err := filepath.Glob(filepath.Join(from.cfg.DataDir, "pg_wal", "0000*"))
	require.NoError(t, err)
	arguments := slices.Concat([]string{"-p"}, segments, []string{filepath.Join(to.cfg.DataDir, "pg_wal")})
	require.NoError(t, exec.CommandContext(t.Context(), "cp", arguments...).Run())
}
