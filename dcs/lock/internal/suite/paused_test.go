package suite_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/sim"
)

// TestPausedWorkIsNotOverrun verifies that work that returns as soon as its process resumes does
// not cause ErrOverrun, however long the pause was.
func TestPausedWorkIsNotOverrun(t *testing.T) {
	plan, err := sim.ParsePlan("nodes 2\nlength 2m\nat 10s pause-agent a for 15s\nat 40s pause-agent b for 15s\nat 70s pause-agent a for 15s")
	require.NoError(t, err)
	ends := 0
	program := func(ctx context.Context, env *sim.Env) error {
		locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall})
		if err != nil {
			return err
		}
		for ctx.Err() == nil {
			err := locker.Hold(ctx, "/job", []byte(env.Node), func(_ context.Context, lease *lock.Lease) error {
				for lease.Check() == nil {
					env.Clock.Sleep(time.Second)
				}
				return nil
			})
			env.Record(err)
		}
		return locker.Close(context.WithoutCancel(ctx))
	}
	for range 20 { // goroutine scheduling is not deterministic
		failure := sim.Replay(t, sim.Simulation{Program: program, Always: func(r *sim.Run) error {
			for _, e := range r.Effects {
				if err, _ := e.Value.(error); errors.Is(err, lock.ErrOverrun) {
					return err
				}
			}
			ends = max(ends, len(r.Effects))
			return nil
		}}, plan)
		if failure != nil {
			t.Fatal(failure)
		}
	}
	require.Positive(t, ends)
}
