package pgctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestPermanentSlots verifies that a logical slot is created in the background in its own database,
// and that a failure is reported by the next call. A physical slot is created immediately and is
// advanced on a standby. A logical slot that a former primary cannot use is dropped.
func TestPermanentSlots(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	logical := func(cfg *pgctl.Config) { cfg.Parameters["wal_level"] = "logical" }
	a := newPrimary(t, "a", withTemplates, logical)
	a.sql("CREATE DATABASE app")
	slots := []pg.Slot{
		{Name: "cdc", Database: "app", Plugin: "pgoutput"},
		{Name: "nothing", Database: "nowhere", Plugin: "pgoutput"},
		{Name: "barman"},
	}
	require.NoError(t, a.EnsureSlots(a.ctx(), slots))
	status := a.status()
	require.Equal(t, []string{"barman"}, status.Slots)
	require.NotZero(t, status.SlotsFrom["barman"])
	a.await("logical slot", func() bool {
		return a.sql("SELECT database FROM pg_replication_slots WHERE slot_name = 'cdc' AND NOT active AND confirmed_flush_lsn IS NOT NULL") == "app"
	})
	a.await("the failure of the other slot is reported", func() bool { return a.EnsureSlots(a.ctx(), slots) != nil })
	require.ErrorContains(t, a.EnsureSlots(a.ctx(), slots), `database "nowhere" does not exist`)
	require.ErrorContains(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "barman", Database: "app", Plugin: "pgoutput"}}), "physical slot with this name")

	b := newStandby(t, "b", a, logical)
	slots[0].Absent, slots[1].Absent = true, true
	require.NoError(t, b.EnsureSlots(b.ctx(), slots))
	before := b.status().SlotsFrom["barman"]
	a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
	to := a.status().Flushed
	b.await("replay", func() bool { return b.status().Replayed >= to })
	slots[2].Advance = to
	require.NoError(t, b.EnsureSlots(b.ctx(), slots))
	require.Greater(t, b.status().SlotsFrom["barman"], before)

	// The logical slot is unusable on a standby and would retain WAL forever.
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "barman", Database: "app", Plugin: "pgoutput", Absent: true}}), "a physical slot with the same name must be left alone")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.Equal(t, "barman cdc", a.sql("SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"))
	require.NoError(t, a.EnsureSlots(a.ctx(), slots))
	require.Equal(t, "barman", a.sql("SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"))
}

// TestSyncedSlots verifies that, in PostgreSQL 17 and later, EnsureSlots keeps the logical slots
// that a standby synchronizes from its primary, so that subscribers can use them after a promotion.
func TestSyncedSlots(t *testing.T) {
	t.Parallel()
	parameters := func(cfg *pgctl.Config) {
		cfg.Parameters["wal_level"], cfg.Parameters["hot_standby_feedback"], cfg.Parameters["sync_replication_slots"] = "logical", "on", "on"
	}
	version, err := bindir.Version(needPostgres(t))
	require.NoError(t, err)
	if version < 170000 {
		t.Skip("slot synchronization requires PostgreSQL 17")
	}
	a := newPrimary(t, "a", parameters)
	slot := pg.Slot{Name: "cdc", Database: "postgres", Plugin: "pgoutput"}
	b := newStandby(t, "b", a, parameters)
	up := a.up("b")
	up.Slot = "b"
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: up.Slot}}))
	require.NoError(t, b.Follow(b.ctx(), up))
	a.await("logical slot", func() bool {
		require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{slot}))
		return a.sql("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc' AND failover") == "1"
	})
	slot.Absent = true
	b.await("the slot is synchronized to the standby", func() bool {
		// Advance the slot like an active subscriber. This fails while the slot is still being
		// created.
		_, _ = a.trySQL("SELECT pg_log_standby_snapshot(); SELECT pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())")
		require.NoError(t, b.EnsureSlots(b.ctx(), []pg.Slot{slot}))
		return b.sql("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc' AND synced AND NOT temporary") == "1"
	})
	require.NoError(t, b.EnsureSlots(b.ctx(), []pg.Slot{slot}))
	require.Equal(t, "1", b.sql("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc'"))
}

// TestInactiveSlotReleasesXmin verifies that a slot does not keep the xmin from
// hot_standby_feedback forever after its replica has left, and that it still retains its WAL.
func TestInactiveSlotReleasesXmin(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	feedback := func(cfg *pgctl.Config) { cfg.Parameters["hot_standby_feedback"] = "on" }
	a := newPrimary(t, "a", feedback)
	b := newStandby(t, "b", a, feedback)
	up := a.up("b")
	up.Slot = "b"
	slots := []pg.Slot{{Name: up.Slot}}
	require.NoError(t, a.EnsureSlots(a.ctx(), slots))
	require.NoError(t, b.Follow(b.ctx(), up))
	a.await("feedback", func() bool { return a.sql("SELECT count(xmin) FROM pg_replication_slots WHERE active") == "1" })
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	kept := a.sql("SELECT restart_lsn FROM pg_replication_slots WHERE xmin IS NOT NULL")
	require.NotEmpty(t, kept)
	a.await("xmin is cleared", func() bool {
		require.NoError(t, a.EnsureSlots(a.ctx(), slots))
		return a.sql("SELECT count(coalesce(xmin, catalog_xmin)) FROM pg_replication_slots") == "0"
	})
	require.Equal(t, kept, a.sql("SELECT restart_lsn FROM pg_replication_slots"))
}

// TestSlotOfAFormerPrimary verifies that a failover slot that a server created while it was the
// primary is dropped on the standby, where it would block all slot synchronization.
func TestSlotOfAFormerPrimary(t *testing.T) {
	t.Parallel()
	version, err := bindir.Version(needPostgres(t))
	require.NoError(t, err)
	if version < 170000 {
		t.Skip("slot synchronization requires PostgreSQL 17")
	}
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Parameters["wal_level"], cfg.SyncSlots = "logical", true })
	require.Equal(t, "on on", a.sql("SELECT current_setting('hot_standby_feedback') || ' ' || current_setting('sync_replication_slots')"))
	a.sql("SELECT pg_create_logical_replication_slot('sub', 'pgoutput', failover => true), pg_create_logical_replication_slot('own', 'pgoutput')")
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "b"}}))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "b"}}))
	require.Equal(t, "b own", a.sql("SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"))
}
