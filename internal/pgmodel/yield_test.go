package pgmodel_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// yield stops a primary with Yield and checks that the target has received all of its WAL.
func (w *world) yield(node, to string) pg.Position {
	w.Helper()
	end, err := w.ctl[node].Yield(w.Context(), to)
	w.ok(err)
	require.Equal(w.T, pg.ProcessStopped, w.Server(node).Process)
	require.Equal(w.T, end, w.Server(node).Held)
	w.flushed(node, to, end)
	return end
}

// flushed checks the position that a server reports through IDENTIFY_SYSTEM.
func (w *world) flushed(asks, node string, end pg.Position) {
	w.Helper()
	remote, err := w.ctl[asks].Identify(w.Context(), upstream(node, ""))
	w.ok(err)
	held := pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}
	require.Equal(w.T, end, held)
}

// TestRepeatedYield verifies that consecutive switchovers need no rewind, even if a third server is
// frozen during each one.
func TestRepeatedYield(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	primary, target := "a", "b"
	for next := pg.Timeline(2); next < 6; next++ {
		require.Equal(t, pgmodel.Acked, w.commit(primary, fmt.Sprint("in ", next)))
		w.freeze("c", "receiver")
		w.yield(primary, target)
		w.fence(target)
		w.promote(target, next)
		w.startStandby(primary, target)
		w.thaw("c", "receiver")
		w.follow("c", target)
		w.pass()
		for _, n := range []string{primary, "c"} {
			require.Equal(t, target, w.Server(n).Receiver)
			require.Equal(t, w.Server(target).Held, w.Server(n).Held)
		}
		primary, target = target, primary
	}
}

// TestYieldAndBack verifies that the primary can resume on the same timeline if no standby was
// promoted.
func TestYieldAndBack(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	end := w.yield("a", "b")
	w.startPrimary("a", pg.SyncSetting{})
	for range 3 {
		w.pass()
	}
	held := w.Server("a").Held
	require.Equal(t, end.Timeline, held.Timeline)
	require.Greater(t, held.LSN, end.LSN)
	require.Equal(t, held, w.Server("b").Held)
}

func TestYieldWithStandbysThatHang(t *testing.T) {
	t.Parallel()
	for name, hang := range map[string]func(w *world){
		"frozen receiver": func(w *world) { w.freeze("c", "receiver") },
		"partitioned":     func(w *world) { w.isolate("a", "c") },
		"full socket buffer": func(w *world) {
			w.freeze("c", "receiver")
			for i := range 10 {
				w.commit("a", fmt.Sprint("more ", i))
			}
		},
		"frozen during shutdown": func(w *world) {
			w.onStep = func(what string) {
				if what == "a/checkpointer/shutdown checkpoint" {
					w.onStep = nil
					w.freeze("c", "receiver")
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := replicated(t, pgmodel.Config{}, "a", "b", "c")
			hang(w)
			w.run["a"].Accept = pgmodel.Quiet // do not rely on timeouts
			w.begin("a", "last")
			w.yield("a", "b")
			require.True(t, w.holds("b", "last"))
		})
	}
}

// TestYieldWithAFrozenWalsender verifies that a frozen walsender blocks the shutdown until the
// caller escalates to an immediate shutdown.
func TestYieldWithAFrozenWalsender(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.freeze("a", "sender c")
	_, err := w.ctl["a"].Yield(t.Context(), "b")
	require.ErrorIs(t, err, pgmodel.ErrImpatient)
	w.stillStopping("a")
}

// stillStopping checks that the server is stuck shutting down, that an immediate shutdown stops it,
// and that it can restart on the same timeline.
func (w *world) stillStopping(node string) {
	w.Helper()
	require.Equal(w.T, pg.ProcessStopping, w.Server(node).Process)
	w.kill(node)
	require.Equal(w.T, pg.ProcessStopped, w.Server(node).Process)
	held := w.Server(node).Held
	w.startPrimary(node, pg.SyncSetting{})
	require.Equal(w.T, held.Timeline, w.Server(node).Held.Timeline)
	require.GreaterOrEqual(w.T, w.Server(node).Held.LSN, held.LSN)
}

// TestYieldToATargetThatHangs verifies that Yield leaves the primary running if the target is
// already hung, and still shuts down cleanly if the target hangs during the shutdown.
func TestYieldToATargetThatHangs(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b", "c")
	w.freeze("b", "receiver")
	w.run["a"].Accept = pgmodel.Quiet
	_, err := w.ctl["a"].Yield(t.Context(), "b")
	require.ErrorIs(t, err, pg.ErrNotStopped)
	require.True(t, w.Server("a").Writable)
	w.thaw("b", "receiver")
	w.Settle(nil)

	w.onStep = func(what string) {
		if what == "a/agent/yield/signal" {
			w.onStep = nil
			w.freeze("b", "receiver")
		}
	}
	end, err := w.ctl["a"].Yield(t.Context(), "b")
	w.ok(err) // the target's walsender is terminated, so that the server exits cleanly
	require.Less(t, w.Server("b").Held.LSN, end.LSN)
}

// TestYieldToATargetThatDies verifies that a crash of the target does not block the shutdown. The
// caller must check whether the target flushed all WAL.
func TestYieldToATargetThatDies(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.onStep = func(what string) {
		if what == "a/agent/yield/signal" {
			w.onStep = nil
			w.ok(w.CrashNode("b"))
		}
	}
	end, err := w.ctl["a"].Yield(t.Context(), "b")
	w.ok(err)
	require.Equal(t, end, w.Server("a").Held)
	w.startStandby("b", "")
	remote, err := w.ctl["a"].Identify(t.Context(), upstream("b", ""))
	w.ok(err)
	require.Less(t, remote.Flushed, end.LSN)
}

func TestYieldPreconditions(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	_, err := w.ctl["b"].Yield(t.Context(), "a")
	require.ErrorContains(t, err, "not a primary")
	_, err = w.ctl["a"].Yield(t.Context(), "c")
	require.ErrorContains(t, err, "is not streaming")
	require.True(t, w.Server("a").Writable)
	w.kill("a")
	_, err = w.ctl["a"].Yield(t.Context(), "b")
	require.ErrorIs(t, err, pg.ErrNotRunning)
}

// TestAgentDiesInYield kills the agent before each effect of Yield. It verifies that a signaled
// shutdown continues, and that the next agent sees the correct state and can recover.
func TestAgentDiesInYield(t *testing.T) {
	t.Parallel()
	for effect, want := range map[string]pg.Process{
		"yield/mark":        pg.ProcessRunning,
		"look/yield":        pg.ProcessRunning,
		"yield/signal":      pg.ProcessRunning,
		"yield/end-senders": pg.ProcessStopping,
		"look/shutdown":     pg.ProcessStopped,
	} {
		t.Run(effect, func(t *testing.T) {
			t.Parallel()
			w := replicated(t, pgmodel.Config{}, "a", "b", "c")
			w.freeze("c", "receiver")
			w.run["a"].Accept = pgmodel.Quiet
			w.run["a"].Before = func(name string) error {
				if name == effect {
					return errDead
				}
				return nil
			}
			_, err := w.ctl["a"].Yield(t.Context(), "b")
			require.ErrorIs(t, err, errDead)

			next, err := w.Controller("a", &pgmodel.Driver{Cluster: w.Cluster, Accept: pgmodel.Quiet})
			w.ok(err)
			status, err := next.Status(t.Context())
			w.ok(err)
			require.Equal(t, want, status.Process)
			if want == pg.ProcessRunning {
				require.True(t, status.GateOpen)
				_, err = next.Yield(t.Context(), "b")
				w.ok(err)
			}
			w.ok(next.Stop(t.Context(), pg.StopImmediate))
			w.ok(next.StartPrimary(t.Context(), forever{}, pg.SyncSetting{}))
			require.Equal(t, pg.Timeline(1), w.Server("a").Held.Timeline)
		})
	}
}

// TestAgentDiesBeforeReload verifies that if the agent dies between writing settings and reloading,
// the next agent applies them before it reports the setting in effect.
func TestAgentDiesBeforeReload(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.setSync("a", "ANY 1 (b)")
	w.run["a"].Before = func(name string) error {
		if name == "reload" {
			return errDead
		}
		return nil
	}
	wider, err := pg.ParseSyncSetting("ANY 1 (b, c)")
	w.ok(err)
	require.ErrorIs(t, w.ctl["a"].SetSync(t.Context(), wider), errDead)

	next, err := w.Controller("a", &pgmodel.Driver{Cluster: w.Cluster})
	w.ok(err)
	status, err := next.Status(t.Context())
	w.ok(err)
	require.Equal(t, "ANY 1 (\"b\")", status.Sync.String())
	require.False(t, status.GateOpen, "client access must be reported as disabled while the settings are uncertain")
	view, err := next.SyncView(t.Context())
	w.ok(err)
	require.True(t, view.Setting.Equal(wider))
	w.ok(next.OpenGate(t.Context()))
	view, err = next.SyncView(t.Context())
	w.ok(err)
	require.True(t, view.Setting.Equal(wider))
	status, err = next.Status(t.Context())
	w.ok(err)
	require.True(t, status.GateOpen)
}

// TestCanceledSettingsChange verifies that SyncView completes a settings change whose caller was
// canceled.
func TestCanceledSettingsChange(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	w.freeze("a", "postmaster")
	ctx, cancel := context.WithCancel(t.Context())
	w.onStep = func(what string) {
		if what == "a/agent/reload" {
			cancel()
		}
	}
	setting, err := pg.ParseSyncSetting("ANY 1 (b)")
	w.ok(err)
	require.ErrorIs(t, w.ctl["a"].SetSync(ctx, setting), context.Canceled)
	status, err := w.ctl["a"].Status(t.Context())
	w.ok(err)
	require.True(t, status.GateOpen, "client access was confirmed and the server has not reloaded since")
	w.onStep = nil
	w.thaw("a", "postmaster")
	view, err := w.ctl["a"].SyncView(t.Context())
	w.ok(err)
	require.True(t, view.Setting.Equal(setting))
}
