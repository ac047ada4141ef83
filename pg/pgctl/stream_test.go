package pgctl_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestCheckStream verifies that CheckStream distinguishes the reasons why a standby cannot stream,
// and requests a new copy only if the data is known to be unusable.
func TestCheckStream(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", fullSegments, func(cfg *pgctl.Config) {
		cfg.Parameters["wal_keep_size"] = "0"
		cfg.Parameters["min_wal_size"], cfg.Parameters["max_wal_size"] = "32MB", "32MB"
	})
	b := newStandby(t, "b", a)
	up := a.up("b")
	up.Slot = "pghad_b"
	own := func() pg.Position { return b.status().Held() }
	require.ErrorContains(t, b.CheckStream(b.ctx(), up, own()), "replication slot pghad_b does not exist yet")
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: up.Slot}}))
	require.NoError(t, b.CheckStream(b.ctx(), up, own()))
	require.NoError(t, b.Follow(b.ctx(), up))
	b.await("the slot is active", func() bool { return a.sql("SELECT active FROM pg_replication_slots") == "t" })
	err := b.CheckStream(b.ctx(), up, own())
	require.ErrorContains(t, err, "replication slot pghad_b is in use by upstream process")
	require.NotErrorIs(t, err, pg.ErrWALRemoved)

	// Remove the WAL that the standby needs next.
	require.NoError(t, b.Fence(b.ctx()))
	held, err := b.Position(b.ctx())
	require.NoError(t, err)
	a.sql("INSERT INTO t VALUES (1)")
	a.await("the slot is inactive", func() bool { return a.sql("SELECT active FROM pg_replication_slots") == "f" })
	require.NoError(t, b.CheckStream(b.ctx(), up, held))
	a.sql("SELECT pg_drop_replication_slot('pghad_b')")
	a.await("the WAL is removed", func() bool {
		a.sql("SELECT pg_switch_wal()")
		a.sql("INSERT INTO t VALUES (1)")
		a.sql("CHECKPOINT")
		err = b.CheckStream(b.ctx(), a.up("b"), held)
		return err != nil
	})
	requireFault(t, err, pg.ErrWALRemoved, up.Address())
}

// TestCheckStreamWithDuplicateTimeline covers two servers that were promoted to the same timeline
// ID.
func TestCheckStreamWithDuplicateTimeline(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	c := newStandby(t, "c", b, keepWAL)
	require.NoError(t, c.Fence(c.ctx()))
	held, err := c.Position(c.ctx())
	require.NoError(t, err)
	require.NoError(t, c.CheckStream(c.ctx(), b.up("c"), held))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	_, err = a.Promote(a.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	a.await("the primary is ahead of the standby", func() bool {
		a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
		a.sql("SELECT pg_switch_wal()")
		return a.status().Flushed > held.LSN+16<<20
	})
	requireFault(t, c.CheckStream(c.ctx(), a.up("c"), held), pg.ErrDiverged, a.up("c").Address())

	// A history file that the standby will request is missing.
	require.NoError(t, os.Remove(a.walFile("00000002.history")))
	require.NoError(t, os.Remove(c.walFile("00000002.history")))
	requireFault(t, c.CheckStream(c.ctx(), a.up("c"), held), pg.ErrNoHistory, "00000002.history")
}
