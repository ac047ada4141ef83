package pgctl_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func delayed(cfg *pgctl.Config) { cfg.Parameters["recovery_min_apply_delay"] = "1h" }

// newDelayedStandby returns a streaming standby that has received rows but not yet replayed them.
func newDelayedStandby(t *testing.T, a *node) *node {
	t.Helper()
	b := newStandby(t, "b", a, delayed)
	b.fallBehind(a)
	return b
}

// fallBehind makes a delayed standby receive rows that it does not replay.
func (n *node) fallBehind(a *node) {
	t := n.tb
	t.Helper()
	a.requireSync("b")
	a.sql("INSERT INTO t SELECT generate_series(1, 1000)") // acknowledged by the standby
	a.sql("SELECT pg_switch_wal()")
	a.sql("INSERT INTO t VALUES (1001)")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	n.await("delay", func() bool { return n.status().Delayed() })
	require.Equal(t, "0", n.sql("SELECT count(*) FROM t"))
}

// TestFenceKeepsTheDelay verifies that a delayed standby can be fenced and report its position
// without replaying, even after a restart, and that it keeps its delay afterward.
func TestFenceKeepsTheDelay(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newDelayedStandby(t, a)
	acknowledged, err := pg.ParseLSN(a.sql("SELECT pg_current_wal_flush_lsn()"))
	require.NoError(t, err)

	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'"))
	first, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(1), first.Timeline)
	require.GreaterOrEqual(t, first.LSN, acknowledged)
	a.sql("INSERT INTO t VALUES (1002)")
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	require.NoError(t, b.Fence(b.ctx()))
	second, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, first, second)
	require.Equal(t, "0", b.sql("SELECT count(*) FROM t"))

	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	require.Equal(t, "1h", b.sql("SHOW recovery_min_apply_delay"))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM t"))
	_, err = b.Position(b.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced)

	up := a.up("b")
	up.NoDelay = true
	require.NoError(t, b.Follow(b.ctx(), up))
	b.awaitStreaming(a)
	require.Equal(t, "1002", b.sql("SELECT count(*) FROM t"))
}

// TestDelayedStandbyPosition verifies that the position of a delayed standby equals the position
// that it reaches by replaying all of its local WAL.
func TestDelayedStandbyPosition(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, write := range map[string]string{
		"complete record":  "SELECT 1",
		"segment switch":   "SELECT pg_switch_wal()",
		"partial record":   "SET synchronous_commit = off; INSERT INTO t SELECT generate_series(1, 200000)",
		"several segments": "INSERT INTO t SELECT generate_series(1, 500000)",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			b := newDelayedStandby(t, a)
			a.sql(write)
			a.kill9()
			require.NoError(t, b.Fence(b.ctx()))
			delayed, err := b.Position(b.ctx())
			require.NoError(t, err)
			require.Equal(t, "0", b.sql("SELECT count(*) FROM t"))
			b.cfg.Parameters["recovery_min_apply_delay"] = "0"
			require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
			require.NoError(t, b.Close())
			b.open()
			require.NoError(t, b.Fence(b.ctx()))
			noDelay, err := b.Position(b.ctx())
			require.NoError(t, err)
			require.NotEqual(t, "0", b.sql("SELECT count(*) FROM t"))
			require.Equal(t, noDelay, delayed)
			require.Equal(t, b.status().Replayed, delayed.LSN)
		})
	}
}

// TestPromoteDelayedStandby verifies that a delayed standby replays all of its WAL before it is
// promoted.
func TestPromoteDelayedStandby(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newDelayedStandby(t, a)
	a.kill9()
	require.NoError(t, b.Fence(b.ctx()))
	held, err := b.Position(b.ctx())
	require.NoError(t, err)
	done, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, held.LSN, done.SwitchAt)
	require.Equal(t, "1001", b.sql("SELECT count(*) FROM t"))
}

// TestRewindDelayedStandby verifies that a rewind also removes diverged WAL that was received but
// not replayed.
func TestRewindDelayedStandby(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	c := newStandby(t, "c", a)
	b := newStandby(t, "b", a, delayed)
	c.awaitStreaming(a)
	require.NoError(t, c.Fence(c.ctx()))
	b.fallBehind(a) // c does not receive these rows
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	_, err := c.Promote(c.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, c.OpenGate(c.ctx()))
	require.NoError(t, c.SetSync(c.ctx(), pg.SyncSetting{}))
	c.sql("INSERT INTO t VALUES (-1)")

	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	_, err = b.Rewind(b.ctx(), c.up("b"))
	require.NoError(t, err)
	up := c.up("b")
	up.NoDelay = true
	require.NoError(t, b.StartStandby(b.ctx(), up))
	b.awaitStreaming(c)
	require.Equal(t, "-1", b.sql("SELECT string_agg(i::text, ',') FROM t"))
}

// TestNoDelayCancelsQueries verifies that NoDelay cancels the queries that block replay, and no
// others.
func TestNoDelayCancelsQueries(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, changes := range map[string][]string{
		"snapshot": {"DELETE FROM t", "VACUUM t"},
		"lock":     {"TRUNCATE t"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			b := newStandby(t, "b", a, func(cfg *pgctl.Config) {
				cfg.Parameters["max_standby_streaming_delay"], cfg.Parameters["max_standby_archive_delay"] = "-1", "-1"
			})
			a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
			b.awaitStreaming(a)
			var reports []*pgconn.PgConn
			for range 2 { // one stays idle in its transaction, and the other runs a query
				report, err := b.connect("client")
				require.NoError(t, err)
				_, err = report.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t").ReadAll()
				require.NoError(t, err)
				reports = append(reports, report)
			}
			working := reports[1].Exec(t.Context(), "SELECT pg_sleep(3600)")
			for _, change := range changes {
				a.sql(change)
			}
			b.await("conflict", func() bool { return b.status().Conflicts() })
			other, err := b.connect("client")
			require.NoError(t, err)
			_, err = other.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").ReadAll()
			require.NoError(t, err)

			up := a.up("b")
			up.NoDelay = true
			require.NoError(t, b.Follow(b.ctx(), up))
			b.awaitStreaming(a)
			require.Equal(t, "0", b.sql("SELECT count(*) FROM t"))
			_, err = working.ReadAll()
			require.ErrorContains(t, err, "canceling statement")
			_, err = reports[0].Exec(t.Context(), "SELECT 1").ReadAll()
			require.Error(t, err)
			_, err = other.Exec(t.Context(), "SELECT 1").ReadAll()
			require.NoError(t, err)
			require.Equal(t, "0", b.sql("SHOW max_standby_streaming_delay"))
			require.NoError(t, b.Follow(b.ctx(), a.up("b")))
			require.Equal(t, "-1", b.sql("SHOW max_standby_streaming_delay"))
		})
	}
}
