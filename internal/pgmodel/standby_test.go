package pgmodel_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// TestReceiverOutlivesItsConninfo verifies that, while replay is paused, the walreceiver keeps
// acknowledging commits after primary_conninfo is cleared, and that Fence stops it (rule X1 in the
// package documentation; conformance recipe C8).
func TestReceiverOutlivesItsConninfo(t *testing.T) {
	t.Parallel()
	for rule, want := range map[pgmodel.Rule]pgmodel.Outcome{"": pgmodel.Acked, pgmodel.RuleReceiverOutlivesReload: pgmodel.Waiting} {
		w := replicated(t, pgmodel.Config{Without: []pgmodel.Rule{rule}}, "a", "b")
		w.setSync("a", "ANY 1 (b)")
		w.Settle(nil)
		w.ok(w.PauseReplay("b"))
		w.ok(w.ctl["b"].Follow(t.Context(), pg.Upstream{}))
		w.Settle(nil)
		require.Equal(t, want, w.commit("a", "one"))
		if rule != "" {
			continue
		}
		_, err := w.ctl["b"].Position(t.Context())
		require.ErrorIs(t, err, pg.ErrNotFenced)

		require.Equal(t, w.row("one").End, w.fence("b").LSN)
		require.Equal(t, pgmodel.Waiting, w.commit("a", "two"))
	}
}

// TestConnectingReceiverIsHidden verifies that a connecting walreceiver is missing from
// pg_stat_wal_receiver but can still connect (rule X2 in the package documentation).
func TestConnectingReceiverIsHidden(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.kill("b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	w.isolate("a", "b")
	w.startStandby("b", "a")
	w.Settle(nil)
	w.freeze("b", "startup")
	w.ok(w.ctl["b"].Follow(t.Context(), pg.Upstream{}))
	w.Settle(nil)
	status, err := w.ctl["b"].Status(t.Context())
	w.ok(err)
	require.Nil(t, status.Receiver)
	require.Empty(t, status.Upstream)
	require.True(t, w.Server("b").Receiving)
	_, err = w.ctl["b"].Position(t.Context())
	require.ErrorIs(t, err, pg.ErrNotFenced)

	w.heal()
	require.Equal(t, pgmodel.Acked, w.commit("a", "one"))
	w.thaw("b", "startup")
	w.Settle(nil)
	require.False(t, w.Server("b").Receiving)
	require.Equal(t, "RecoveryRetrieveRetryInterval", w.Server("b").Startup)
}

// TestVoterNeedsASetting verifies that a standby that started with an empty
// synchronous_standby_names acknowledges commits on its own after promotion, until its checkpointer
// reads the new value (rule X4 in the package documentation).
func TestVoterNeedsASetting(t *testing.T) {
	t.Parallel()
	for before, want := range map[string]pgmodel.Outcome{"": pgmodel.Acked, "ANY 1 (c)": pgmodel.Waiting} {
		w := replicated(t, pgmodel.Config{}, "a", "b")
		w.setSync("b", before)
		w.kill("b")
		w.startStandby("b", "a")
		w.Settle(nil)
		w.freeze("b", "checkpointer")
		w.setSync("b", "ANY 1 (nobody)")
		w.kill("a")
		w.fence("b")
		w.promote("b", 2)
		require.Equal(t, "nobody", w.Server("b").Setting.Names[0])
		require.Equal(t, want, w.commit("b", "one"), "initial setting: %q", before)
	}
}

// TestReservedTimeline verifies that placeholder history files force the reserved timeline ID, and
// that standbys can follow the new timeline (rule X5 in the package documentation).
func TestReservedTimeline(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.kill("a")
	w.fence("b")
	w.fence("c")
	w.promote("b", 5)
	w.follow("c", "b")
	require.Equal(t, pgmodel.Acked, w.commit("b", "one"))
	require.True(t, w.holds("c", "one"))
	require.Equal(t, pg.Timeline(5), w.Server("c").Held.Timeline)
	remote, err := w.ctl["c"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.Len(t, remote.Lineage.History, 1)
	require.Equal(t, pg.Timeline(1), remote.Lineage.History[0].Timeline)
}

// TestPositionAfterRestart verifies that after a restart, the receive position is unknown and the
// replay position is behind acknowledged commits until local replay finishes (rules X6 and C9 in
// the package documentation).
func TestPositionAfterRestart(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{Batch: 1}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	w.ok(w.PauseReplay("b"))
	require.Equal(t, pgmodel.Acked, w.commit("a", "one"))
	w.kill("b")
	w.startStandby("b", "")
	w.freeze("b", "startup")
	status, err := w.ctl["b"].Status(t.Context())
	w.ok(err)
	require.False(t, status.ReceivedValid)
	require.Less(t, status.Held().LSN, w.row("one").End)
	w.thaw("b", "startup")
	require.Equal(t, w.row("one").End, w.fence("b").LSN)
}

// TestPartialRecord verifies that a partial record counts as received, is never replayed, and is
// excluded from a fenced standby's position (rule C9 in the package documentation).
func TestPartialRecord(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	whole := w.Server("a").Held.LSN
	w.begin("a", "one")
	w.fire("a/wal/flush")
	w.fire("a/sender b#1/ship part")
	w.isolate("a", "b")
	w.heal()
	w.fire("b/receiver#1/receive")
	w.fire("b/receiver#1/flush")
	w.kill("a")
	received := w.Server("b").Held.LSN
	require.Greater(t, received, whole)
	require.Less(t, received, w.row("one").End)
	require.Equal(t, whole, w.fence("b").LSN)
	require.Equal(t, whole, w.Server("b").Replayed)
	require.Equal(t, whole, w.promote("b", 2).SwitchAt)
}

// TestFenceSeesTwoSleeps verifies that Fence accounts for WAL that the walreceiver flushes on exit,
// which is replayed only after the startup process's next sleep.
func TestFenceSeesTwoSleeps(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.begin("a", "one")
	w.fire("a/wal/flush")
	w.fire("a/sender b#1/ship")
	w.fire("b/receiver#1/receive")
	w.kill("a")
	w.fire("b/receiver#1/closed")
	w.fire("b/startup/receiver gone")
	status, err := w.ctl["b"].Status(t.Context())
	w.ok(err)
	require.Equal(t, "RecoveryRetrieveRetryInterval", status.Startup)
	require.Equal(t, w.row("one").End, status.Received)
	require.Less(t, status.Replayed, status.Received)
	require.Equal(t, w.row("one").End, w.fence("b").LSN)
	require.Equal(t, w.row("one").End, w.Server("b").Replayed)
}

// TestTwinTimelines promotes two servers to the same timeline ID. A standby of the first then
// acknowledges commits of the second that it does not have, and pg_rewind finds nothing to do
// (rules X7 and C12 in the package documentation).
func TestTwinTimelines(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c", "d")
	w.commit("a", "base")
	w.kill("a")
	require.Equal(t, w.fence("b"), w.fence("d"))
	b, d := w.promote("b", 2), w.promote("d", 2)
	require.Equal(t, b, d, "the timeline histories must be indistinguishable")
	w.follow("c", "b")
	for _, id := range []string{"b1", "b2", "b3", "b4", "b5", "b6"} {
		require.Equal(t, pgmodel.Acked, w.commit("b", id))
	}
	require.True(t, w.holds("c", "b6"))
	w.kill("b")
	w.follow("c", "d")
	w.setSync("d", "ANY 1 (c)")
	w.commit("d", "d1")
	w.pass()
	require.Equal(t, pgmodel.Acked, w.outcome("d1"))
	require.False(t, w.holds("c", "d1"), "the acknowledgment must be false")

	w.fence("c")
	w.ok(w.ctl["c"].Stop(t.Context(), pg.StopFast))
	_, err := w.ctl["c"].Rewind(t.Context(), upstream("d", ""))
	w.ok(err)
	require.True(t, w.holds("c", "b6") && !w.holds("c", "d1"), "pg_rewind must have changed nothing")
}

// TestAlignedTwins verifies that a standby splices WAL from two diverged timelines with the same ID
// if their record boundaries match (rule C12 in the package documentation).
func TestAlignedTwins(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c", "d")
	w.kill("a")
	w.fence("b")
	w.fence("d")
	w.promote("b", 2)
	w.promote("d", 2)
	w.follow("c", "b")
	w.commit("b", "same") // equal IDs produce records of equal length
	require.True(t, w.holds("c", "same"))
	w.kill("b")
	w.commit("d", "same")
	w.follow("c", "d")
	w.setSync("d", "ANY 1 (c)")
	require.Equal(t, pgmodel.Acked, w.commit("d", "after"))
	require.True(t, w.holds("c", "after"))
	rows := w.Ledger()
	require.True(t, w.Contains("c", rows[0]))
	require.False(t, w.Contains("c", rows[1]), "c must not have the commit that d made under the same ID")
}

// TestCascadeAcrossPromotion verifies that a cascading standby acknowledges commits after its
// upstream is promoted (rules X9 and C24 in the package documentation).
func TestCascadeAcrossPromotion(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.follow("c", "b")
	w.setSync("b", "ANY 1 (c)")
	w.Settle(nil)
	w.ok(w.ctl["a"].Stop(t.Context(), pg.StopFast))
	w.fence("b")
	w.promote("b", 2)
	require.Equal(t, pgmodel.Acked, w.commit("b", "one"))
	require.True(t, w.holds("c", "one"))
	senders := w.senders("b")
	require.Len(t, senders, 1)
	require.Equal(t, "quorum", senders[0].Sync)
}

// TestDropSenders verifies that DropSenders terminates a standby's walsenders and that the
// cascading standby reconnects (rule C4 in the package documentation).
func TestDropSenders(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.follow("c", "b")
	w.ok(w.ctl["b"].DropSenders(t.Context()))
	require.Empty(t, w.senders("b"))
	w.Settle(nil)
	w.pass()
	require.Len(t, w.senders("b"), 1)
}

// TestHistoryFileLeftBehind verifies the effect of a stray history file. A past switch point
// prevents startup, and a future one prevents following the real timeline (rules X13 and X14 in the
// package documentation).
func TestHistoryFileLeftBehind(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.commit("a", "one")
	w.ok(w.ctl["b"].Stop(t.Context(), pg.StopFast))
	w.ok(w.WriteHistory("b", 2, pg.History{{Timeline: 1, At: 1, Reason: "a tool"}}))
	require.ErrorContains(t, w.ctl["b"].StartStandby(t.Context(), upstream("a", "b")), "is not a child")
	require.Equal(t, pg.ProcessStopped, w.Server("b").Process)
	w.ok(w.RemoveHistory("b", 2))
	w.startStandby("b", "a")

	w.ok(w.ctl["c"].Stop(t.Context(), pg.StopFast))
	w.ok(w.WriteHistory("c", 2, pg.History{{Timeline: 1, At: 0x9000000, Reason: "a tool"}}))
	w.startStandby("c", "a")
	w.Settle(nil)
	require.Equal(t, "a", w.Server("c").Receiver)
	w.kill("a")
	w.fence("b")
	w.promote("b", 3)
	w.follow("c", "b")
	w.commit("b", "two")
	w.pass()
	w.pass()
	require.False(t, w.holds("c", "two"))

	w.ok(w.RemoveHistory("c", 2))
	w.pass()
	require.False(t, w.holds("c", "two"), "removing the file must have no effect until a restart")
	w.ok(w.ctl["c"].Stop(t.Context(), pg.StopFast))
	w.startStandby("c", "b")
	w.Settle(nil)
	require.True(t, w.holds("c", "two"))
}

// TestInterruptedReservation verifies that if the agent dies between writing placeholders and
// promoting, the next start as a standby removes them and restarts the running server (rule X14 in
// the package documentation).
func TestInterruptedReservation(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.kill("a")
	w.fence("b")
	dead := false
	w.run["b"].Before = func(name string) error {
		if dead = dead || name == "promote/signal"; dead {
			return errDead
		}
		return nil
	}
	_, err := w.ctl["b"].Promote(t.Context(), forever{}, 4, pg.Position{})
	require.ErrorIs(t, err, errDead)
	require.Equal(t, pg.RoleStandby, w.Server("b").Role)
	before := w.Server("b").Generation

	w.run["b"].Before = nil
	w.fence("c")
	w.promote("c", 2)
	w.follow("b", "c")
	require.Equal(t, before+2, w.Server("b").Generation, "restarted")
	require.Equal(t, pgmodel.Acked, w.commit("c", "one"))
	require.True(t, w.holds("b", "one"))
}

// TestStandbyAheadOfTheFork verifies that a standby past the fork point cannot follow the new
// timeline until it is rewound (rule C13 in the package documentation).
func TestStandbyAheadOfTheFork(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.isolate("a", "b")
	w.commit("a", "ahead")
	require.True(t, w.holds("c", "ahead"))
	w.kill("a")
	w.fence("b")
	w.promote("b", 2)
	w.commit("b", "one")
	w.follow("c", "b")
	w.pass()
	w.pass()
	require.False(t, w.holds("c", "one"))
	remote, err := w.ctl["c"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.False(t, remote.Lineage.Contains(w.fence("c")))

	w.ok(w.ctl["c"].Stop(t.Context(), pg.StopFast))
	_, err = w.ctl["c"].Rewind(t.Context(), upstream("b", ""))
	w.ok(err)
	w.startStandby("c", "b")
	w.Settle(nil)
	require.True(t, w.holds("c", "one"))
	require.False(t, w.holds("c", "ahead"))
}

// TestPromotionOfPausedStandby verifies that a paused standby replays all WAL before it is promoted
// (rule P14 in the package documentation).
func TestPromotionOfPausedStandby(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.fence("b")
	w.kill("b")
	w.startStandby("b", "a")
	w.Settle(nil)
	w.ok(w.PauseReplay("b"))
	w.commit("a", "one")
	require.False(t, w.visible("b", "one"))
	w.kill("a")
	w.fence("b")
	w.promote("b", 2)
	require.True(t, w.visible("b", "one"))
}

// TestCascade verifies that a standby forwards WAL, and that a cascading standby notices when its
// upstream stops and reconnects when it returns (rule C24 in the package documentation).
func TestCascade(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.follow("c", "b")
	w.commit("a", "one")
	require.True(t, w.holds("c", "one"))
	w.kill("b")
	w.commit("a", "two")
	require.False(t, w.holds("c", "two"))
	require.Empty(t, w.Server("c").Receiver)
	w.startStandby("b", "a")
	w.pass()
	require.True(t, w.holds("c", "two"))
}

// TestOneWayPartition verifies that commits are not acknowledged while packets are dropped in
// either direction.
func TestOneWayPartition(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	w.cut["b>a"] = true
	require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
	require.True(t, w.holds("b", "one"))
	w.heal()
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("one"), "the connection must survive the partition")
	w.cut["a>b"] = true
	w.commit("a", "two")
	require.False(t, w.holds("b", "two"))
	w.pass()
	require.Empty(t, w.Server("b").Receiver, "the walreceiver must time out")
}

// TestStandbyPastTheForkAcknowledgesFalsely verifies that a standby past the fork point reports its
// replay position and so acknowledges commits that it does not have (rule C13, observed on 15.18).
// Callers must therefore compare lineages before they change a standby's upstream.
func TestStandbyPastTheForkAcknowledgesFalsely(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.isolate("a", "b")
	for _, id := range []string{"1", "2", "3", "4", "5", "6"} {
		w.commit("a", id)
	}
	w.kill("a")
	w.fence("b")
	w.setSync("b", "ANY 1 (c)")
	w.promote("b", 2)
	require.Equal(t, pgmodel.Waiting, w.commit("b", "one"))
	w.follow("c", "b")
	w.pass()
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
	require.False(t, w.holds("c", "one"))
	status, err := w.ctl["c"].Status(t.Context())
	w.ok(err)
	require.False(t, status.Streams())
}

// TestWaitingReceiverKeepsItsConnection verifies that a walreceiver waiting at the end of a
// timeline keeps its connection even if primary_conninfo is changed or cleared (observed on 15.18).
// The standby is fenced, and can follow another server, only after the walreceiver exits.
func TestWaitingReceiverKeepsItsConnection(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c", "d")
	w.isolate("a", "b")
	w.commit("a", "ahead")
	w.kill("a")
	w.fence("b")
	w.promote("b", 2)
	w.follow("c", "b")
	w.pass()
	require.Len(t, w.senders("b"), 1)

	w.follow("c", "d")
	w.pass()
	w.pass()
	require.Len(t, w.senders("b"), 1, "the standby must still be connected to its old upstream")
	require.Empty(t, w.senders("d"))

	w.ok(w.ctl["c"].Follow(t.Context(), pg.Upstream{}))
	w.pass()
	require.True(t, w.Server("c").Receiving)
	require.Equal(t, "RecoveryRetrieveRetryInterval", w.Server("c").Startup)
	_, err := w.ctl["c"].Position(t.Context())
	require.ErrorIs(t, err, pg.ErrNotFenced)

	w.fence("c")
	require.False(t, w.Server("c").Receiving)
	w.Settle(nil)
	require.Empty(t, w.senders("b"))
	w.follow("c", "d")
	w.Settle(nil)
	require.Len(t, w.senders("d"), 1)
}

// TestFenceOfAFrozenStartup verifies that Fence escalates to an immediate shutdown and a restart if
// the startup process is frozen, and that all received WAL is replayed afterward.
func TestFenceOfAFrozenStartup(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	w.freeze("b", "startup")
	require.Equal(t, pgmodel.Acked, w.commit("a", "one"))
	var effects []string
	w.run["b"].Before = func(name string) error {
		effects = append(effects, name)
		return nil
	}
	require.Equal(t, w.row("one").End, w.fence("b").LSN)
	require.Subset(t, effects, []string{"fence/end-receiver", "stop/signal-fast", "stop/signal-immediate", "start/launch"})
	require.True(t, w.visible("b", "one"))
}

// TestReceiverExitsAfterDiskFull verifies that a walreceiver that could not create a WAL file does
// nothing but exit, even if space is freed first. Otherwise it would acknowledge WAL beyond a gap
// (rule C21 in the package documentation).
func TestReceiverExitsAfterDiskFull(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	exceptExit := func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && (e.Node != "b" || e.Action != "exit") }
	commit := func(row string) {
		session, err := w.Connect("client "+row, "a")
		w.ok(err)
		w.ok(session.Begin())
		w.ok(session.Insert(row))
		_, err = session.Commit()
		w.ok(err)
		w.Settle(exceptExit)
		require.Equal(t, pgmodel.Waiting, w.row(row).Outcome, row)
	}
	w.ok(w.FillDisk("b"))
	w.ok(w.SwitchWAL("a"))
	commit("one")
	w.ok(w.FreeDisk("b"))
	commit("two")
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) || e.Action == "wake" })
	for _, row := range []string{"one", "two"} {
		require.Equal(t, pgmodel.Acked, w.row(row).Outcome, row)
		require.True(t, w.Contains("b", w.row(row)), row)
	}
}
