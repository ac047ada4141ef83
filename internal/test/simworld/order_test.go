package simworld_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/simworld"
)

// TestGoroutineOrderDoesNotAffectRun runs programs with several concurrently runnable goroutines,
// and verifies that each program has the same trace however the scheduler orders them.
func TestGoroutineOrderDoesNotAffectRun(t *testing.T) {
	for name, tc := range map[string]struct {
		object  bool
		program func(ctx context.Context, a *simworld.Agent)
	}{
		"one cancellation ends several calls": {program: func(ctx context.Context, a *simworld.Agent) {
			ctx, cancel := a.Clock.WithTimeout(ctx, time.Second)
			defer cancel()
			returned := make(chan string, len(keys))
			forEachKey(func(key string) {
				_ = a.Await(ctx, key, func() bool { return false }, 0, nil)
				returned <- key
			})
			a.Record(<-returned+<-returned+<-returned, 0)
		}},
		"several goroutines arm the same timer": {program: func(_ context.Context, a *simworld.Agent) {
			forEachKey(func(key string) {
				a.Clock.Sleep(time.Second)
				a.Record(key, 0)
			})
		}},
		"concurrent writes share a request": {object: true, program: func(ctx context.Context, a *simworld.Agent) {
			store := a.OpenStore(a.Clock)
			defer func() { _ = store.Close() }()
			forEachKey(func(key string) {
				a.Clock.Now() // lets Perturb reorder the goroutines
				_, _ = dcs.Put(ctx, store, key, nil)
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := simworld.Config{Hosts: []string{"a"}, Object: tc.object, Program: func(a *simworld.Agent) func(context.Context) {
				return func(ctx context.Context) { tc.program(ctx, a) }
			}}
			want := perturbedTrace(t, cfg, 0)
			for seed := range uint64(20) {
				require.Equal(t, want, perturbedTrace(t, cfg, seed+1), "perturbation %d", seed+1)
			}
		})
	}
}

var keys = []string{"/a", "/b", "/c"}

// forEachKey calls do for all keys concurrently, and waits for the calls to return.
func forEachKey(do func(key string)) {
	var calls sync.WaitGroup
	for _, key := range keys {
		calls.Go(func() { do(key) })
	}
	calls.Wait()
}

// perturbedTrace runs a world until its program returns, and returns the trace.
func perturbedTrace(t *testing.T, cfg simworld.Config, seed uint64) (trace simworld.ID) {
	t.Helper()
	defer simworld.Perturb(seed)()
	simworld.Run(t, cfg, func(w *simworld.World) error {
		w.Start()
		returned := w.RunUntil(time.Minute, func() bool { return !w.Host("a").Alive() })
		require.True(t, returned, "the program must return")
		trace = w.Trace
		return nil
	})
	return trace
}
