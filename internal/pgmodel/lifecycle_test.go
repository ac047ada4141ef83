package pgmodel_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// TestControlFileLagsAfterPromotion verifies that the control file names the old timeline until the
// first checkpoint after a promotion completes, and that a rewind must wait for it (rule C10 in the
// package documentation).
func TestControlFileLagsAfterPromotion(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.commit("a", "one")
	w.kill("a")
	w.fence("b")
	w.freeze("b", "checkpointer")
	w.promote("b", 2)
	remote, err := w.ctl["a"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.Equal(t, pg.Timeline(2), remote.Lineage.Timeline)
	require.Equal(t, pg.Timeline(1), remote.CheckpointTimeline)
	require.False(t, remote.Standby)

	w.startStandby("a", "")
	w.fence("a")
	w.ok(w.ctl["a"].Stop(t.Context(), pg.StopFast))
	_, err = w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
	require.ErrorContains(t, err, "first checkpoint")
	w.thaw("b", "checkpointer")
	w.Settle(nil)
	remote, err = w.ctl["a"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.Equal(t, pg.Timeline(2), remote.CheckpointTimeline)
}

func TestWithoutLateCheckpoint(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{Without: []pgmodel.Rule{pgmodel.RuleLateCheckpoint}}, "a", "b")
	w.kill("a")
	w.fence("b")
	w.freeze("b", "checkpointer")
	w.promote("b", 2)
	remote, err := w.ctl["a"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.Equal(t, pg.Timeline(2), remote.CheckpointTimeline)
}

// TestCrashInsidePromotion crashes a server after each step of a promotion and checks its state
// when it restarts in the role that its data directory indicates (rule C11 in the package
// documentation).
func TestCrashInsidePromotion(t *testing.T) {
	t.Parallel()
	steps := []struct {
		event   string
		standby bool        // standby.signal still exists
		primary pg.Timeline // timeline when started as a primary
	}{
		{"choose timeline", true, 1},
		{"remove standby.signal", false, 1}, // rule C11: becomes a primary on the old timeline
		{"write history", false, 1},
		{"end of recovery", false, 2},
		{"writable", false, 2},
	}
	for _, step := range steps {
		t.Run(step.event, func(t *testing.T) {
			t.Parallel()
			w := replicated(t, pgmodel.Config{}, "a", "b")
			w.commit("a", "one")
			w.kill("a")
			w.fence("b")
			crashed := false
			w.run["b"].Accept = func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && !crashed }
			last := "b/startup/" + step.event
			w.onStep = func(what string) {
				if what == last && !crashed {
					crashed = true
					w.ok(w.CrashNode("b"))
				}
			}
			_, err := w.ctl["b"].Promote(t.Context(), forever{}, 2, pg.Position{})
			require.Error(t, err)
			require.True(t, crashed)
			w.run["b"].Accept = nil
			disk, err := w.ctl["b"].OnDisk(t.Context())
			w.ok(err)
			require.Equal(t, step.standby, disk.Standby)
			require.False(t, disk.Clean)
			if step.standby {
				w.startStandby("b", "")
				require.Equal(t, pg.Timeline(1), w.fence("b").Timeline)
				w.promote("b", 2)
			} else {
				w.startPrimary("b", pg.SyncSetting{})
				require.Equal(t, step.primary, w.Server("b").Held.Timeline)
			}
			require.True(t, w.holds("b", "one"))
		})
	}
}

// TestFastStopShipsEverything verifies that a fast shutdown ships all WAL, including the shutdown
// checkpoint, to every connected standby, and waits for a frozen walreceiver (rule P20 in the
// package documentation; conformance recipe C16).
func TestFastStopShipsEverything(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.begin("a", "one")
	w.freeze("c", "receiver")
	w.run["a"].Accept = pgmodel.Quiet // otherwise wal_sender_timeout would end the wait
	err := w.ctl["a"].Stop(t.Context(), pg.StopFast)
	require.ErrorIs(t, err, pgmodel.ErrImpatient)
	require.Equal(t, pg.ProcessStopping, w.Server("a").Process)
	require.Equal(t, w.Server("a").Held, w.Server("b").Held)
	w.thaw("c", "receiver")
	w.Settle(nil)
	require.Equal(t, pg.ProcessStopped, w.Server("a").Process)
	require.Equal(t, w.Server("a").Held, w.Server("c").Held)
	require.Equal(t, w.fence("b"), w.Server("a").Held)
	disk, err := w.ctl["a"].OnDisk(t.Context())
	w.ok(err)
	require.True(t, disk.Clean)
	require.Equal(t, "shut down", disk.State)

	// The new primary has all of the WAL, so the old primary can follow it without a rewind.
	w.promote("b", 2)
	w.startStandby("a", "b")
	w.Settle(nil)
	require.Equal(t, "b", w.Server("a").Receiver)
	require.Equal(t, w.Server("b").Held, w.Server("a").Held)
}

// TestImmediateStopShipsNothing verifies that an immediate shutdown ships no further WAL and is not
// a clean shutdown (conformance recipe C16).
func TestImmediateStopShipsNothing(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	before := w.Server("b").Held
	w.begin("a", "one")
	w.fire("a/wal/flush")
	w.kill("a")
	w.Settle(nil)
	require.Equal(t, before, w.Server("b").Held)
	require.True(t, w.holds("a", "one"))
	disk, err := w.ctl["a"].OnDisk(t.Context())
	w.ok(err)
	require.False(t, disk.Clean)
}

// TestUnflushedCommitIsGone verifies that killing the server loses a commit that was not flushed.
func TestUnflushedCommitIsGone(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a")
	w.begin("a", "one")
	w.kill("a")
	w.startPrimary("a", pg.SyncSetting{})
	require.Equal(t, pgmodel.Unknown, w.outcome("one"))
	require.False(t, w.visible("a", "one"))
}

// TestOrphans verifies that child processes keep running briefly after the postmaster is killed,
// and that a start waits for them to exit (rules C17 and C19 in the package documentation).
func TestOrphans(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	s := w.begin("a", "one")
	before := w.Server("a").Generation
	w.ok(w.KillPostmaster("a"))
	status, err := w.ctl["a"].Status(t.Context())
	w.ok(err)
	require.Equal(t, pg.HealthUnknown, status.Health)
	require.Equal(t, pg.ProcessCrashed, status.Process)
	require.Equal(t, before+1, status.Generation)
	w.Settle(func(e pgmodel.Event) bool { return pgmodel.Quiet(e) && e.Action != "exit" })
	require.Equal(t, pgmodel.Acked, w.outcome("one"), "an orphaned backend can still commit")
	require.False(t, s.Lost())
	w.startPrimary("a", pg.SyncSetting{})
	require.True(t, s.Lost())
	require.Equal(t, before+2, w.Server("a").Generation)
}

// TestRewind verifies the preconditions of pg_rewind and the state that an interrupted rewind
// leaves behind (rule C14 in the package documentation).
func TestRewind(t *testing.T) {
	t.Parallel()
	diverged := func(t *testing.T) *world {
		t.Helper()
		w := replicated(t, pgmodel.Config{}, "a", "b")
		w.isolate("a", "b")
		w.commit("a", "lost")
		w.kill("a")
		w.fence("b")
		w.promote("b", 2)
		w.heal()
		w.commit("b", "one")
		return w
	}
	clean := func(w *world) {
		w.startStandby("a", "")
		w.fence("a")
		w.ok(w.ctl["a"].Stop(w.Context(), pg.StopFast))
	}
	t.Run("unclean", func(t *testing.T) {
		t.Parallel()
		w := diverged(t)
		_, err := w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
		require.ErrorContains(t, err, "not shut down cleanly")
	})
	t.Run("floor", func(t *testing.T) {
		t.Parallel()
		w := diverged(t)
		clean(w)
		w.run["a"].Before = func(name string) error {
			if name == "rewind/finish" {
				w.commit("b", "during")
			}
			return nil
		}
		floor, err := w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
		w.ok(err)
		require.False(t, w.holds("a", "during"), "the rewound data is behind the minimum recovery point")
		require.GreaterOrEqual(t, floor.LSN, w.row("during").End)
		w.run["a"].Before = nil
		w.startStandby("a", "b")
		w.Settle(nil)
		require.GreaterOrEqual(t, w.Server("a").Held.Compare(floor), 0)
		require.True(t, w.holds("a", "during") && !w.holds("a", "lost"))
	})
	for _, at := range []string{"rewind/copy", "rewind/finish"} {
		t.Run("interrupted before "+at, func(t *testing.T) {
			t.Parallel()
			w := diverged(t)
			clean(w)
			w.run["a"].Before = func(name string) error {
				if name == at {
					return errDead
				}
				return nil
			}
			_, err := w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
			require.ErrorIs(t, err, pg.ErrIncompleteCopy)
			w.run["a"].Before = nil
			_, err = w.ctl["a"].OnDisk(t.Context())
			require.ErrorIs(t, err, pg.ErrIncompleteCopy)
			require.ErrorIs(t, w.ctl["a"].StartStandby(t.Context(), pg.Upstream{}), pg.ErrIncompleteCopy)
			_, err = w.ctl["a"].Clone(t.Context(), upstream("b", ""))
			w.ok(err)
			w.startStandby("a", "b")
			w.Settle(nil)
			require.True(t, w.holds("a", "one"))
		})
	}
	t.Run("interrupted before fetching the minimum recovery point", func(t *testing.T) {
		t.Parallel()
		w := diverged(t)
		clean(w)
		w.run["a"].Before = func(name string) error {
			if name == "look/floor" {
				return errDead
			}
			return nil
		}
		_, err := w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
		require.ErrorIs(t, err, errDead)
		w.run["a"].Before = nil
		_, err = w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
		w.ok(err)
		w.startStandby("a", "b")
	})
	t.Run("WAL removed", func(t *testing.T) {
		t.Parallel()
		w := replicated(t, pgmodel.Config{WALKeep: 200, SegmentSize: 64}, "a", "b")
		w.isolate("a", "b")
		for _, id := range []string{"1", "2", "3", "4", "5"} {
			w.commit("a", id)
		}
		w.ok(w.ctl["a"].Checkpoint(t.Context()))
		for _, id := range []string{"6", "7", "8", "9"} {
			w.commit("a", id)
		}
		w.pass() // the old walsender times out and stops retaining WAL
		w.ok(w.ctl["a"].EnsureSlots(t.Context(), []pg.Slot{{Name: "slot_b", Advance: w.Server("a").Held.LSN}}))
		w.ok(w.ctl["a"].Checkpoint(t.Context()))
		w.kill("a")
		w.fence("b")
		w.promote("b", 2)
		w.heal()
		w.Settle(nil)
		clean(w)
		_, err := w.ctl["a"].Rewind(t.Context(), upstream("b", ""))
		require.ErrorIs(t, err, pg.ErrRewindImpossible)
	})
}

// TestCrashRecoveryOfAStandby verifies that a standby started without standby.signal becomes a
// primary on the old timeline and diverges. For this reason, only a former primary may be started
// as a primary (rule C15 in the package documentation).
func TestCrashRecoveryOfAStandby(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.commit("a", "one")
	w.kill("b")
	w.startPrimary("b", pg.SyncSetting{})
	require.Equal(t, pg.Timeline(1), w.Server("b").Held.Timeline)
	w.commit("a", "two")
	require.NotEqual(t, w.Log("a"), w.Log("b"), "two primaries on the same timeline must diverge")
}

// TestRetention verifies that checkpoints remove WAL that a disconnected standby still needs,
// unless a slot retains it (rules C20 and P26 in the package documentation).
func TestRetention(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		slot   bool
		rule   pgmodel.Rule
		caught bool
	}{{false, "", false}, {true, "", true}, {false, pgmodel.RuleRetention, true}} {
		w := replicated(t, pgmodel.Config{WALKeep: 100, SegmentSize: 64, Without: []pgmodel.Rule{c.rule}}, "a", "b")
		up := upstream("a", "b")
		if c.slot {
			up.Slot = "slot_b"
		}
		w.ok(w.ctl["b"].Follow(t.Context(), up))
		w.Settle(nil)
		w.kill("b")
		w.Settle(nil)
		w.ok(w.ctl["a"].EnsureSlots(t.Context(), []pg.Slot{{Name: "slot_b", Advance: w.Server("a").Held.LSN}}))
		if !c.slot {
			w.commit("a", "zero")
			w.ok(w.ctl["a"].EnsureSlots(t.Context(), []pg.Slot{{Name: "slot_b", Advance: ^pg.LSN(0)}}))
		}
		for _, id := range []string{"1", "2", "3"} {
			w.commit("a", id)
		}
		if !c.slot {
			w.ok(w.ctl["a"].EnsureSlots(t.Context(), []pg.Slot{{Name: "slot_b", Advance: ^pg.LSN(0)}}))
		}
		w.ok(w.ctl["a"].Checkpoint(t.Context()))
		w.ok(w.ctl["b"].StartStandby(t.Context(), up))
		w.Settle(nil)
		require.Equal(t, c.caught, w.holds("b", "3"), "%+v %s", c, w.Server("b").Refusal)
	}
}

// TestSlots verifies that a slot must exist and can be used by only one walreceiver at a time.
func TestSlots(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	up := upstream("a", "b")
	up.Slot = "nobody_has_made_it"
	w.ok(w.ctl["b"].Follow(t.Context(), up))
	w.Settle(nil)
	require.Contains(t, w.Server("b").Refusal, "does not exist")
	up.Slot = "slot_c"
	w.ok(w.ctl["c"].Follow(t.Context(), up))
	w.Settle(nil)
	w.ok(w.ctl["b"].Follow(t.Context(), up))
	w.Settle(nil)
	require.Contains(t, w.Server("b").Refusal, "in use")
	status, err := w.ctl["a"].Status(t.Context())
	w.ok(err)
	require.Equal(t, []string{"slot_b", "slot_c"}, status.Slots)
}

// TestClone verifies that an interrupted clone leaves the old data intact, and that a clone fails
// if its source restarts (rule C22 in the package documentation).
func TestClone(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.commit("a", "one")
	w.kill("b")
	for _, at := range []string{"clone/start", "clone/copy", "look/floor", "clone/swap"} {
		w.run["b"].Before = func(name string) error {
			if name == at {
				return errDead
			}
			return nil
		}
		_, err := w.ctl["b"].Clone(t.Context(), upstream("a", ""))
		require.ErrorIs(t, err, errDead)
		w.run["b"].Before = nil
		disk, err := w.ctl["b"].OnDisk(t.Context())
		w.ok(err)
		require.NotEmpty(t, disk.SystemID)
	}
	w.run["b"].Before = func(name string) error {
		if name == "clone/copy" {
			w.kill("a")
			w.startPrimary("a", pg.SyncSetting{})
		}
		return nil
	}
	_, err := w.ctl["b"].Clone(t.Context(), upstream("a", ""))
	require.ErrorContains(t, err, "restarted or promoted")
	w.run["b"].Before = nil

	w.ok(w.LoseDisk("b"))
	_, err = w.ctl["b"].OnDisk(t.Context())
	require.ErrorIs(t, err, pg.ErrNoData)
	floor, err := w.ctl["b"].Clone(t.Context(), upstream("c", ""))
	w.ok(err)
	require.Equal(t, w.Server("c").Held, floor)
	w.startStandby("b", "a")
	w.Settle(nil)
	require.True(t, w.holds("b", "one"))
}

// TestCloneKeepsOwnSettings verifies that a node keeps its managed settings instead of inheriting
// those of the clone source.
func TestCloneKeepsOwnSettings(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.setSync("a", "ANY 1 (b, c)")
	w.setSync("b", "ANY 1 (a, c)")
	w.kill("b")
	_, err := w.ctl["b"].Clone(t.Context(), upstream("a", ""))
	w.ok(err)
	w.startStandby("b", "a")
	require.Equal(t, []string{"a", "c"}, w.Server("b").Setting.Names)
}

// TestRefusals verifies that operations fail if the server is in the wrong state or belongs to
// another cluster.
func TestRefusals(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "x")
	require.Error(t, w.ctl["a"].Init(t.Context()))
	_, err := w.ctl["b"].Clone(t.Context(), upstream("a", ""))
	require.ErrorContains(t, err, "is running")
	w.ok(w.LoseDisk("x"))
	w.ok(w.ctl["x"].Init(t.Context()))
	w.startStandby("x", "a")
	w.Settle(nil)
	require.Contains(t, w.Server("x").Refusal, "identifiers")
	require.Error(t, w.ctl["a"].StartStandby(t.Context(), upstream("b", "a")))
	require.Error(t, w.ctl["a"].StartPrimary(t.Context(), forever{}, pg.SyncSetting{}))
	_, err = w.ctl["a"].Promote(t.Context(), nil, 2, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNoWarrant)
	require.Error(t, w.ctl["a"].Fence(t.Context()))
	w.ok(w.CrashNode("b"))
	_, err = w.ctl["b"].Position(t.Context())
	require.ErrorIs(t, err, pg.ErrNotFenced)
	require.ErrorIs(t, w.ctl["b"].Follow(t.Context(), upstream("a", "b")), pg.ErrNotRunning)
	_, err = w.ctl["b"].SyncView(t.Context())
	require.ErrorIs(t, err, pg.ErrNotRunning)
}

// TestRolledBackDisk verifies that an undetected disk rollback makes the WAL position go backward.
func TestRolledBackDisk(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	image, err := w.Image("b")
	w.ok(err)
	w.commit("a", "one")
	before := w.fence("b")
	w.ok(w.Restore("b", image))
	require.Negative(t, w.fence("b").Compare(before))
	require.False(t, w.holds("b", "one"))
}

// expired is a write lease that has expired.
type expired struct{ forever }

func (expired) Check() error { return errDead }

// TestWriteLease verifies that the write lease is checked immediately before each irreversible
// step.
func TestWriteLease(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.kill("a")
	require.ErrorIs(t, w.ctl["a"].StartPrimary(t.Context(), expired{}, pg.SyncSetting{}), pg.ErrNoWarrant)
	require.Equal(t, pg.ProcessStopped, w.Server("a").Process)
	w.fence("b")
	_, err := w.ctl["b"].Promote(t.Context(), expired{}, 3, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNoWarrant)
	require.Equal(t, pg.RoleStandby, w.Server("b").Role)
}

// TestStopCancelsRunningOperation verifies that Stop cancels the running operation and prevents its remaining effects.
func TestStopCancelsRunningOperation(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.kill("a")
	w.fence("b")
	w.run["b"].Before = func(name string) error {
		if name == "promote/signal" {
			w.run["b"].Before = nil
			w.kill("b")
		}
		return nil
	}
	_, err := w.ctl["b"].Promote(t.Context(), forever{}, 2, pg.Position{})
	require.ErrorContains(t, err, "being stopped")
	require.Equal(t, pg.ProcessStopped, w.Server("b").Process)
	w.startStandby("b", "")
	require.Equal(t, pg.Timeline(1), w.fence("b").Timeline)
}

// TestServerJobsOutliveTheAgent verifies that a promotion that was already signaled completes after
// the agent dies.
func TestServerJobsOutliveTheAgent(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.kill("a")
	w.fence("b")
	ctx, die := context.WithCancel(t.Context())
	w.run["b"].Accept = func(e pgmodel.Event) bool {
		if e.String() == "b/startup/choose timeline" {
			die()
			w.run["b"].Before = func(string) error { return errDead }
			return false
		}
		return pgmodel.Quiet(e)
	}
	_, err := w.ctl["b"].Promote(ctx, forever{}, 2, pg.Position{})
	require.ErrorIs(t, err, pgmodel.ErrImpatient)
	w.Settle(nil)
	require.Equal(t, pg.RolePrimary, w.Server("b").Role)

	run := &pgmodel.Driver{Cluster: w.Cluster}
	next, err := w.Controller("b", run)
	w.ok(err)
	status, err := next.Status(t.Context())
	w.ok(err)
	require.Equal(t, pg.RolePrimary, status.Role)
	require.False(t, status.GateOpen)
	done, err := next.Promote(t.Context(), forever{}, 2, pg.Position{})
	w.ok(err)
	require.NotZero(t, done.SwitchAt)
}

// TestWaitChange verifies that every start and exit of the postmaster counts as a change.
func TestWaitChange(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a")
	g, err := w.ctl["a"].WaitChange(t.Context(), 0)
	w.ok(err)
	_, err = w.ctl["a"].WaitChange(t.Context(), g)
	require.ErrorIs(t, err, pgmodel.ErrImpatient)
	w.kill("a")
	next, err := w.ctl["a"].WaitChange(t.Context(), g)
	w.ok(err)
	require.Equal(t, g+1, next)
}

// TestCloseGate verifies that a standby with client access disabled keeps streaming and can be
// promoted without another reload.
func TestCloseGate(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	reader, err := w.Connect("reader", "b")
	w.ok(err)
	w.ok(w.ctl["b"].CloseGate(t.Context()))
	require.True(t, reader.Lost())
	_, err = w.Connect("reader", "b")
	require.ErrorIs(t, err, pgmodel.ErrRefused)
	require.Equal(t, "a", w.Server("b").Receiver)
	w.ok(w.ctl["b"].OpenGate(t.Context()))
	_, err = w.Connect("reader", "b")
	w.ok(err)

	w.ok(w.ctl["b"].CloseGate(t.Context()))
	w.kill("a")
	w.fence("b")
	w.run["b"].Before = func(effect string) error {
		require.NotEqual(t, "promote/close-gate", effect)
		return nil
	}
	_, err = w.ctl["b"].Promote(t.Context(), forever{}, 2, pg.Position{})
	w.ok(err)
	require.False(t, w.Server("b").GateOpen)
}
