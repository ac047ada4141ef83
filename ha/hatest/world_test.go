package hatest_test

import (
	"context"
	"crypto/sha256"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// holder is a minimal agent that acquires a lock and holds it until the lease ends.
func holder(ctx context.Context, env hatest.Env) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall, Logger: env.Logger})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		_ = locker.Hold(ctx, "/lock", []byte(env.Name), func(ctx context.Context, _ *lock.Lease) error {
			env.Logger.Info("works")
			<-ctx.Done()
			return nil
		})
	}
	return locker.Close(context.WithoutCancel(ctx))
}

func runHolders(t *testing.T, seed uint64) (trace uint64, transcript string) {
	t.Helper()
	var text strings.Builder
	cfg := hatest.Config{
		Seed: seed, Hosts: []string{"a", "b", "c"}, Agent: holder, Transcript: &text,
		Network: hatest.Network{Loss: 0.05, Stale: 0.2},
	}
	hatest.Run(t, cfg, func(w *hatest.World) {
		w.Start()
		w.RunFor(time.Minute)
		for _, name := range w.Hosts() {
			w.KillAgent(name)
			w.RunFor(20 * time.Second)
			w.Start(name)
			w.RunFor(20 * time.Second)
		}
		w.Cut("a", "dcs")
		w.RunFor(time.Minute)
		w.Heal("a", "dcs")
		w.RunFor(time.Minute)
		trace = w.Trace()
	})
	return trace, text.String()
}

func TestSameSeedSameRun(t *testing.T) {
	for seed := range uint64(3) {
		trace, transcript := runHolders(t, seed)
		for range 3 {
			again, text := runHolders(t, seed)
			require.Equal(t, digestOf(transcript), digestOf(text), "transcripts differ")
			require.Equal(t, trace, again)
		}
	}
}

// leader is an agent that works while its lease is valid and then reacquires the lock.
func leader(ctx context.Context, env hatest.Env) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall, Logger: env.Logger})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }()
	for ctx.Err() == nil {
		lease, err := locker.Acquire(ctx, "/job", []byte(env.Name))
		if err != nil {
			continue
		}
		for lease.Check() == nil && ctx.Err() == nil {
			env.Logger.Info("works")
			env.Clock.Sleep(time.Second)
		}
		_ = lease.Release(context.WithoutCancel(ctx))
	}
	return nil
}

// TestCustomAgentIsDeterministic verifies that a custom agent produces the same run for a seed,
// even with pauses, partitions and kills.
func TestCustomAgentIsDeterministic(t *testing.T) {
	prove.OnlyExhaustive(t)
	run := func(seed uint64) (trace uint64, transcript string) {
		var text strings.Builder
		hatest.Run(t, hatest.Config{Seed: seed, Hosts: []string{"a", "b", "c"}, Agent: leader, Transcript: &text}, func(w *hatest.World) {
			fault := rand.New(rand.NewPCG(seed, 1))
			span := func() time.Duration { return time.Duration(fault.Int64N(int64(25 * time.Second))) }
			w.Start()
			for range 8 {
				w.RunFor(span())
				switch host := w.Hosts()[fault.IntN(3)]; fault.IntN(3) {
				case 0:
					w.PauseAgent(host)
					w.RunFor(span())
					w.ResumeAgent(host)
				case 1:
					w.Cut(host, "dcs")
					w.RunFor(span())
					w.Heal(host, "dcs")
				default:
					w.KillAgent(host)
					w.RunFor(span())
					w.Start(host)
				}
			}
			trace = w.Trace()
		})
		return trace, text.String()
	}
	for seed := range uint64(20) {
		trace, transcript := run(seed)
		again, text := run(seed)
		require.Contains(t, transcript, "works")
		require.Equal(t, digestOf(transcript), digestOf(text), "seed %d: transcripts differ", seed)
		require.Equal(t, trace, again, "seed %d", seed)
	}
}

// identicalCallsAgent repeatedly makes identical store calls from two call sites at the same
// instant.
func identicalCallsAgent(ctx context.Context, env hatest.Env) error {
	for ctx.Err() == nil {
		var both sync.WaitGroup
		both.Go(func() {
			_, _ = env.Store.Get(ctx, "/key")
			env.Logger.Info("left got a reply")
		})
		both.Go(func() {
			_, _ = env.Store.Get(ctx, "/key")
			env.Logger.Info("right got a reply")
		})
		both.Wait()
	}
	return ctx.Err()
}

func TestSimultaneousCallsAreOrdered(t *testing.T) {
	run := func() string {
		var text strings.Builder
		cfg := hatest.Config{Seed: 1, Hosts: []string{"a"}, Agent: identicalCallsAgent, Transcript: &text}
		hatest.Run(t, cfg, func(w *hatest.World) {
			w.Start()
			w.RunFor(5 * time.Second)
			w.KillAgent("a")
		})
		return text.String()
	}
	first := run()
	require.Contains(t, first, "left got a reply")
	for range 5 {
		require.Equal(t, digestOf(first), digestOf(run()), "transcripts differ")
	}
}

// digestOf hashes a transcript to keep failure messages short.
func digestOf(text string) [sha256.Size]byte { return sha256.Sum256([]byte(text)) }
