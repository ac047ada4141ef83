package hatest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// runTimer runs an agent that sleeps for ten seconds on its own clock. It returns the true time at
// which the agent woke up, and the time that elapsed on its monotonic and wall clocks.
func runTimer(t *testing.T, fault func(w *hatest.World)) (woke, mono, wall time.Duration) {
	t.Helper()
	var world *hatest.World
	done := false
	cfg := hatest.Config{Hosts: []string{"a"}, Agent: func(_ context.Context, env hatest.Env) error {
		began, beganWall := env.Clock.Now(), env.Wall()
		env.Clock.Sleep(10 * time.Second)
		woke, mono, wall = world.Now(), env.Clock.Since(began), env.Wall().Sub(beganWall)
		done = true
		return nil
	}}
	hatest.Run(t, cfg, func(w *hatest.World) {
		world = w
		w.Start()
		w.RunFor(4 * time.Second)
		fault(w)
		require.True(t, w.RunUntil(time.Minute, func() bool { return done }))
	})
	return woke, mono, wall
}

func TestHostClocks(t *testing.T) {
	t.Parallel()
	const tick = time.Microsecond // tolerance for rounding
	for _, tc := range []struct {
		name             string
		fault            func(w *hatest.World)
		woke, mono, wall time.Duration
	}{
		{"exact", func(*hatest.World) {}, 10 * time.Second, 10 * time.Second, 10 * time.Second},
		{"fast", func(w *hatest.World) { w.SetRate("a", 1.5) }, 8 * time.Second, 10 * time.Second, 10 * time.Second},
		{"slow", func(w *hatest.World) { w.SetRate("a", 0.5) }, 16 * time.Second, 10 * time.Second, 10 * time.Second},
		{"wall clock stepped forward", func(w *hatest.World) { w.StepWall("a", time.Hour) }, 10 * time.Second, 10 * time.Second, time.Hour + 10*time.Second},
		{"paused", func(w *hatest.World) {
			w.PauseAgent("a")
			w.RunFor(20 * time.Second)
			w.ResumeAgent("a")
		}, 24 * time.Second, 24 * time.Second, 24 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			woke, mono, wall := runTimer(t, tc.fault)
			require.InDelta(t, tc.woke, woke, float64(tick))
			require.InDelta(t, tc.mono, mono, float64(tick))
			require.InDelta(t, tc.wall, wall, float64(tick))
		})
	}
}

// TestKilledAgentHasNoEffect verifies that store and disk calls fail after an agent is killed.
func TestKilledAgentHasNoEffect(t *testing.T) {
	t.Parallel()
	var after error
	cfg := hatest.Config{Hosts: []string{"a"}, Agent: func(ctx context.Context, env hatest.Env) error {
		<-ctx.Done()
		_, after = env.Store.List(context.WithoutCancel(ctx), "/")
		require.ErrorIs(t, env.Disk.Save(localstate.LocalState{Pledge: 1}), hatest.ErrDead)
		return nil
	}}
	hatest.Run(t, cfg, func(w *hatest.World) {
		w.Start()
		w.RunFor(time.Second)
		w.KillAgent("a")
		w.RunFor(time.Second)
		require.ErrorIs(t, after, hatest.ErrDead)
	})
}

// TestCanceledEffectIsNotApplied verifies that a canceled server operation does not take effect
// later.
func TestCanceledEffectIsNotApplied(t *testing.T) {
	t.Parallel()
	var output strings.Builder
	cfg := hatest.Config{
		Hosts: []string{"a"}, Postgres: &pgmodel.Config{}, SlowDown: 1000, Transcript: &output,
		Agent: func(ctx context.Context, env hatest.Env) error {
			asked, cancel := context.WithCancel(ctx)
			defer cancel()
			env.Clock.AfterFunc(time.Millisecond, cancel)
			require.Error(t, env.Postgres.SetSync(asked, pg.SyncSetting{}))
			<-ctx.Done()
			return nil
		},
	}
	hatest.Run(t, cfg, func(w *hatest.World) {
		w.Start()
		w.RunFor(time.Minute)
	})
	require.Contains(t, output.String(), "abandoned sync/settings")
	require.NotContains(t, output.String(), "does sync/settings")
}
