package pgmodel_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// TestWaitingCommitIsHidden verifies that a waiting commit is invisible on the primary but may be
// visible on a standby (conformance recipe C1).
func TestWaitingCommitIsHidden(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.freeze("a", "sender b")
	require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
	require.False(t, w.visible("a", "one"))

	w.thaw("a", "sender b")
	w.begin("a", "two")
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Action != "reply" })
	require.True(t, w.visible("b", "one"), "P4: the standby replays the commit before it is acknowledged")
	require.False(t, w.visible("a", "one"))
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
	require.True(t, w.visible("a", "one"))
}

// TestCancelIsNoAcknowledgement verifies that a cancel request ends the wait and reports success
// although no standby has the commit (rule P1 in the package documentation).
func TestCancelIsNoAcknowledgement(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.freeze("b", "receiver")
	s := w.begin("a", "one")
	w.Settle(nil)
	require.Equal(t, pgmodel.Waiting, w.outcome("one"))
	s.Cancel()
	require.Equal(t, pgmodel.Cancelled, w.outcome("one"))
	require.True(t, w.visible("a", "one"))
	require.False(t, w.holds("b", "one"))
}

// TestTerminateLeavesUnknown verifies that terminating a waiting backend makes the row visible and
// leaves the client without an outcome (rule P2 in the package documentation).
func TestTerminateLeavesUnknown(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.freeze("b", "receiver")
	s := w.begin("a", "one")
	w.Settle(nil)
	s.Terminate()
	require.Equal(t, pgmodel.Unknown, w.outcome("one"))
	require.True(t, w.visible("a", "one"))
}

// TestClientDisconnects verifies that a backend keeps waiting after its client disconnects. If the
// client sends a cancel request first, as drivers do, the commit becomes visible without the client
// knowing (conformance recipe C2).
func TestClientDisconnects(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.freeze("b", "receiver")
	gone, gaveUp := w.begin("a", "gone"), w.begin("a", "gave up")
	w.Settle(nil)
	gone.Close()
	gaveUp.GiveUp()
	w.Settle(nil)
	require.Equal(t, pgmodel.Unknown, w.outcome("gone"))
	require.Equal(t, pgmodel.Unknown, w.outcome("gave up"))
	require.False(t, w.visible("a", "gone"))
	require.True(t, w.visible("a", "gave up"))
	w.thaw("b", "receiver")
	w.Settle(nil)
	require.True(t, w.visible("a", "gone"))
	require.Equal(t, pgmodel.Unknown, w.outcome("gone"), "a disconnected client must not learn the outcome")
}

// TestRestartShowsWaitingCommits verifies that waiting commits become visible after a crash and
// restart, although no standby has them (rule P3 in the package documentation; conformance recipe
// C3).
func TestRestartShowsWaitingCommits(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*world){
		"immediate stop":  func(w *world) { w.kill("a") },
		"kill -9":         func(w *world) { w.ok(w.KillPostmaster("a")) },
		"kill -9 backend": func(w *world) { w.ok(w.KillBackend("a")) },
		"power failure":   func(w *world) { w.ok(w.CrashNode("a")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := replicated(t, pgmodel.Config{}, "a", "b")
			w.setSync("a", "ANY 1 (b)")
			w.freeze("b", "receiver")
			require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
			end(w)
			w.startPrimary("a", pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"b"}})
			require.Equal(t, pgmodel.Unknown, w.outcome("one"))
			require.True(t, w.visible("a", "one"))
			require.False(t, w.holds("b", "one"))
			_, err := w.Connect("client", "a")
			require.ErrorIs(t, err, pgmodel.ErrRefused, "client access must be disabled after the restart")
		})
	}
}

// TestEmptySettingReleases verifies that clearing synchronous_standby_names reports success for all
// waiting commits (rule P7 in the package documentation).
func TestEmptySettingReleases(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.freeze("b", "receiver")
	require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
	w.setSync("a", "")
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
	require.False(t, w.holds("b", "one"))
}

// TestWalsenderReloadsLater verifies that a walsender can still acknowledge commits under the old
// setting after the postmaster has reloaded (rule P8 in the package documentation).
func TestWalsenderReloadsLater(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.setSync("a", "ANY 1 (b, c)")
	w.Settle(nil)
	w.freeze("b", "receiver")
	w.setSync("a", "ANY 2 (b, c)")
	hold := func(e pgmodel.Event) bool {
		return pgmodel.Quiet(e) && (e.Action != "reload" || e.Node != "a")
	}
	w.begin("a", "one")
	w.Settle(hold)
	require.Equal(t, pgmodel.Acked, w.outcome("one"), "the walsender for c must still use the old setting")

	w.Settle(nil)
	require.Equal(t, pgmodel.Waiting, w.commit("a", "two"))
}

func TestWithoutOwnCopy(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{Without: []pgmodel.Rule{pgmodel.RuleOwnCopy}}, "a", "b", "c")
	w.setSync("a", "ANY 1 (b, c)")
	w.Settle(nil)
	w.freeze("b", "receiver")
	w.freeze("a", "checkpointer")
	w.run["a"].Accept = func(e pgmodel.Event) bool { return e.Process == "postmaster" }
	w.setSync("a", "ANY 2 (b, c)")
	w.begin("a", "one")
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Action != "reload" })
	require.Equal(t, pgmodel.Waiting, w.outcome("one"))
}

// TestAdoptionShowsUnderFirst verifies that with FIRST and a leading dummy name, each walsender's
// priority reveals whether it has read the new setting.
func TestAdoptionShowsUnderFirst(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.setSync("a", "ANY 1 (b, c)")
	w.Settle(nil)
	w.freeze("a", "sender b")
	w.setSync("a", "FIRST 2 (dummy, b, c)")
	w.Settle(nil)
	require.Equal(t, 1, w.sender("a", "b").Priority)
	require.Equal(t, 3, w.sender("a", "c").Priority)
	w.thaw("a", "sender b")
	w.Settle(nil)
	require.Equal(t, 2, w.sender("a", "b").Priority)
	require.Equal(t, "sync", w.sender("a", "b").Sync)
	require.Equal(t, pgmodel.Acked, w.commit("a", "one"))
}

// TestOneNameTwice verifies that two walsenders with the same name count as two standbys (rule P12
// in the package documentation).
func TestOneNameTwice(t *testing.T) {
	t.Parallel()
	for rules, want := range map[pgmodel.Rule]pgmodel.Outcome{"": pgmodel.Acked, pgmodel.RuleNamesCountTwice: pgmodel.Waiting} {
		w := replicated(t, pgmodel.Config{Without: []pgmodel.Rule{rules}}, "a", "b", "c")
		w.setSync("a", "ANY 2 (b, c)")
		w.Settle(nil)
		w.freeze("c", "receiver")
		require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
		end, err := w.AddReceiver("client", "a", "b")
		w.ok(err)
		require.Equal(t, want, w.commit("a", "two"))
		end()
		w.Settle(nil)
		require.Len(t, w.senders("a"), 2)
	}
}

// TestCommitsWaitOnceTheCheckpointerKnows verifies that commits do not wait until the checkpointer
// has read the new setting, even if walsenders already show it, and that two checkpoints guarantee
// that it has (rule X8 in the package documentation).
func TestCommitsWaitOnceTheCheckpointerKnows(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.freeze("b", "receiver")
	w.freeze("c", "receiver")
	w.freeze("a", "checkpointer")
	w.setSync("a", "ANY 1 (b, c)")
	w.Settle(nil)
	require.Equal(t, "quorum", w.sender("a", "b").Sync)
	require.Equal(t, pgmodel.Acked, w.commit("a", "one"))
	require.False(t, w.holds("b", "one") || w.holds("c", "one"))

	w.thaw("a", "checkpointer")
	w.ok(w.ctl["a"].Checkpoint(t.Context()))
	w.ok(w.ctl["a"].Checkpoint(t.Context()))
	require.Equal(t, pgmodel.Waiting, w.commit("a", "two"))
}

// TestRunningCheckpointProvesNothing verifies that a checkpoint that started before a reload does
// not apply the new setting, so a single CHECKPOINT is not sufficient (rule X8 in the package
// documentation).
func TestRunningCheckpointProvesNothing(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.run["a"].Accept = func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Process != "checkpointer" }
	require.ErrorIs(t, w.ctl["a"].Checkpoint(t.Context()), pgmodel.ErrImpatient)
	w.fire("a/checkpointer/begin")
	w.setSync("a", "ANY 1 (nobody)")
	w.fire("a/checkpointer/end")
	require.False(t, w.Server("a").Commits)
	w.run["a"].Accept = nil
	w.ok(w.ctl["a"].Checkpoint(t.Context()))
	require.True(t, w.Server("a").Commits)
}

// TestWhoCounts verifies that standby names are case-insensitive, that FIRST counts only the
// highest-priority connected standbys, and that cascading standbys never count (rule C4 in the
// package documentation).
func TestWhoCounts(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.setSync("a", `ANY 1 ("B")`)
	require.Equal(t, pgmodel.Acked, w.commit("a", "case"))
	w.setSync("a", "FIRST 1 (b, c)")
	w.freeze("b", "receiver")
	require.Equal(t, pgmodel.Waiting, w.commit("a", "first"))
	require.Equal(t, "potential", w.sender("a", "c").Sync)
	w.thaw("b", "receiver")
	w.follow("c", "b")
	w.setSync("a", "ANY 2 (b, c)")
	require.Equal(t, pgmodel.Waiting, w.commit("a", "cascaded"))
	require.True(t, w.holds("c", "cascaded"))
	w.setSync("b", "ANY 1 (c)")
	require.Equal(t, 0, w.sender("b", "c").Priority)

	w = replicated(t, pgmodel.Config{Without: []pgmodel.Rule{pgmodel.RuleCascadedNeverCounts}}, "a", "b", "c")
	w.setSync("b", "ANY 1 (c)")
	w.follow("c", "b")
	require.Equal(t, 1, w.sender("b", "c").Priority)
}

// TestCatchupDoesNotCount verifies that a standby in the catchup state does not acknowledge commits
// (rule P11 in the package documentation).
func TestCatchupDoesNotCount(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{Batch: 1}, "a", "b")
	w.kill("b")
	w.setSync("a", "ANY 1 (b)")
	w.begin("a", "one")
	w.begin("a", "two")
	w.Settle(nil)
	w.startStandby("b", "a")
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Action != "ship" && e.Action != "caught up" })
	w.fire("a/sender b#2/ship")
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Action != "ship" && e.Action != "caught up" })
	require.Equal(t, "catchup", w.sender("a", "b").State)
	require.Equal(t, pgmodel.Waiting, w.outcome("one"))
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("two"))
}

// TestLevels verifies which synchronous_commit levels block while the standby's startup process is
// frozen (rule C6 in the package documentation; conformance recipe C7).
func TestLevels(t *testing.T) {
	t.Parallel()
	for level, want := range map[pgmodel.Level]pgmodel.Outcome{
		pgmodel.LevelLocal: pgmodel.Acked, pgmodel.LevelRemoteWrite: pgmodel.Acked, pgmodel.LevelOn: pgmodel.Acked, pgmodel.LevelRemoteApply: pgmodel.Waiting,
	} {
		w := replicated(t, pgmodel.Config{}, "a", "b")
		w.setSync("a", "ANY 1 (b)")
		w.Settle(nil)
		w.freeze("b", "startup")
		s := w.session("a")
		s.SetLevel(level)
		w.ok(s.Insert("one"))
		_, err := s.Commit()
		w.ok(err)
		w.Settle(nil)
		require.Equal(t, want, w.outcome("one"), "%s", level)
		w.thaw("b", "startup")
		w.Settle(nil)
		require.Equal(t, pgmodel.Acked, w.outcome("one"), "%s", level)
	}
}

// TestPowerFailureLosesWhatIsNotFlushed verifies that a standby loses a remote_write commit if its
// host crashes before the flush (rule P6 in the package documentation; conformance recipe C25).
func TestPowerFailureLosesWhatIsNotFlushed(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.Settle(nil)
	s := w.session("a")
	s.SetLevel(pgmodel.LevelRemoteWrite)
	w.ok(s.Insert("one"))
	_, err := s.Commit()
	w.ok(err)
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && (e.Action != "flush" || e.Node == "a") })
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
	require.False(t, w.holds("b", "one"))
	w.ok(w.CrashNode("b"))
	w.startStandby("b", "")
	require.False(t, w.holds("b", "one"))
}

// TestSelfCheckDoesNotWait verifies that a local commit returns while other commits wait for
// standbys (rule X12 in the package documentation).
func TestSelfCheckDoesNotWait(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (nobody)")
	require.Equal(t, pgmodel.Waiting, w.commit("a", "one"))
	w.ok(w.ctl["a"].SelfCheck(t.Context()))
}

// TestFrozenPostmaster verifies that a frozen postmaster blocks new connections but does not affect
// existing sessions (rule C18 in the package documentation).
func TestFrozenPostmaster(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	s := w.session("a")
	status, err := w.ctl["a"].Status(t.Context())
	w.ok(err)
	require.Equal(t, pg.HealthAlive, status.Health)
	w.freeze("a", "postmaster")
	_, err = w.Connect("client", "a")
	require.ErrorIs(t, err, pgmodel.ErrRefused)
	w.ok(s.Insert("one"))
	_, err = s.Commit()
	w.ok(err)
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
	status, err = w.ctl["a"].Status(t.Context())
	w.ok(err)
	require.Equal(t, pg.HealthAlive, status.Health, "Status must succeed on the persistent session")
	_, err = w.ctl["a"].SyncView(t.Context())
	require.ErrorIs(t, err, pgmodel.ErrImpatient, "SyncView needs a new session and must time out")
	w.kill("a")
	require.Equal(t, pg.ProcessStopped, w.Server("a").Process)
}

// TestFrozenBackendAcknowledgesLate verifies that a commit released before the standby was fenced
// can be acknowledged to the client afterward (rule C18 in the package documentation).
func TestFrozenBackendAcknowledgesLate(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	s := w.begin("a", "one")
	w.freeze("a", s.Name())
	w.Settle(nil)
	require.Equal(t, pgmodel.Waiting, w.outcome("one"))
	require.True(t, w.holds("b", "one"))
	w.fence("b")
	w.thaw("a", s.Name())
	w.Settle(nil)
	require.Equal(t, pgmodel.Acked, w.outcome("one"))
}
