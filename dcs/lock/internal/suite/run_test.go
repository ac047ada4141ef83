package suite_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/test/storefault"
)

// TestRun verifies that work runs on one of two instances at a time and restarts after each loss of
// the lock. Run must return promptly after cancellation, even if the store hangs.
func TestRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, faultyA := w.node("a")
		b, faultyB := w.node("b")
		var (
			mu             sync.Mutex
			running, began int
			turns          = map[string]int{}
		)
		ctx, stop := context.WithCancel(background)
		run := func(name string, l *lock.Locker) <-chan error {
			done := make(chan error, 1)
			go func() {
				done <- l.Run(ctx, lockKey, []byte(name), func(ctx context.Context, _ *lock.Lease) error {
					mu.Lock()
					running++
					began++
					turns[name]++
					assert.Equal(t, 1, running, "the work is running on two instances")
					mu.Unlock()
					<-ctx.Done()
					mu.Lock()
					running--
					mu.Unlock()
					return nil
				})
			}()
			return done
		}
		doneA := run("a", a)
		synctest.Wait()
		doneB := run("b", b)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, map[string]int{"a": 1}, turns)

		for _, cut := range []*storefault.Store{faultyA, faultyB, faultyA} {
			cut.SetRule(storefault.Partitioned)
			time.Sleep(time.Minute)
			cut.SetRule(nil)
			time.Sleep(time.Minute)
		}
		synctest.Wait()
		require.Equal(t, map[string]int{"a": 2, "b": 2}, turns)

		faultyA.SetRule(storefault.HalfOpen)
		faultyB.SetRule(storefault.HalfOpen)
		asked := time.Now()
		stop()
		for _, done := range []<-chan error{doneA, doneB} {
			t.Log(<-done) // the release may have failed because the store hangs
		}
		require.LessOrEqual(t, time.Since(asked), 3*time.Second, "Run must not wait for a hanging store")
		require.Zero(t, running)
	})
}

// TestRunReturns verifies that Run returns the result of work that finishes on its own.
func TestRunReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, _ := newLockWorld(t).node("a")
		broken := errors.New("job failed")
		for _, want := range []error{nil, broken} {
			require.ErrorIs(t, a.Run(background, lockKey, nil, func(context.Context, *lock.Lease) error { return want }), want)
		}
		err := a.Hold(background, lockKey, nil, func(context.Context, *lock.Lease) error { runtime.Goexit(); return nil })
		require.ErrorContains(t, err, "runtime.Goexit", "the work did not complete")
	})
}

func TestTryHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, _ := w.node("b")
		ran := false
		require.NoError(t, a.TryHold(background, lockKey, []byte("a"), func(context.Context, *lock.Lease) error {
			err := b.TryHold(background, lockKey, []byte("b"), func(context.Context, *lock.Lease) error { ran = true; return nil })
			require.ErrorIs(t, err, lock.ErrHeld)
			return nil
		}))
		require.False(t, ran)
		require.NoError(t, b.TryHold(background, lockKey, []byte("b"), func(context.Context, *lock.Lease) error { ran = true; return nil }))
		require.True(t, ran)
	})
}

// TestObserve verifies that each holder, and each period without a holder, is reported once.
func TestObserve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, _ := w.node("b")
		ctx, stop := context.WithCancel(background)
		var seen []string
		done := make(chan struct{})
		go func() {
			defer close(done)
			for holder, err := range b.Observe(ctx, lockKey) {
				assert.NoError(t, err)
				seen = append(seen, string(holder.Value))
			}
		}()
		synctest.Wait()
		for range 2 {
			lease, err := a.TryAcquire(background, lockKey, []byte("a"))
			require.NoError(t, err)
			time.Sleep(time.Minute) // renewals are not reported
			_, err = b.TryAcquire(background, lockKey+"2", []byte("x"))
			if err != nil {
				require.ErrorIs(t, err, lock.ErrHeld)
			}
			require.NoError(t, lease.Release(background))
			time.Sleep(time.Second)
		}
		stop()
		<-done
		require.Equal(t, []string{"", "a", "", "a", ""}, seen)
	})
}

// TestEvents verifies that a store outage while waiting for a lock is logged once, that the
// recovery is logged once, and that OnEvent receives the matching events.
func TestEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		var (
			log    bytes.Buffer
			events []string
		)
		a, faulty := w.node("a", func(cfg *lock.LockerConfig) {
			cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelInfo}))
			cfg.OnEvent = func(e lock.Event) {
				require.Equal(t, lockKey, e.Key)
				events = append(events, e.Kind)
			}
		})
		b, _ := w.node("b")
		lease, err := b.TryAcquire(background, lockKey, []byte("b"))
		require.NoError(t, err)
		faulty.SetRule(storefault.Partitioned)
		done := make(chan error, 1)
		go func() {
			done <- a.Hold(background, lockKey, []byte("a"), func(context.Context, *lock.Lease) error { return nil })
		}()
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		require.Equal(t, 1, strings.Count(log.String(), "store is unavailable while waiting"), log.String())
		faulty.SetRule(nil)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 1, strings.Count(log.String(), "store is available again"), log.String())
		require.NoError(t, lease.Release(background))
		require.NoError(t, <-done)
		require.Equal(t, []string{"store-away", "store-back", "waiting", "acquired", "ended"}, events)
	})
}

// TestConfigWithOnlyTTL verifies that setting only TTL yields a valid configuration.
func TestConfigWithOnlyTTL(t *testing.T) {
	t.Parallel()
	store := newLockWorld(t).cluster.Client("a")
	for _, ttl := range []time.Duration{time.Second, 8 * time.Second, 10 * time.Second, time.Minute} {
		l, err := lock.NewLocker(lock.LockerConfig{Store: store, TTL: ttl})
		require.NoError(t, err, ttl)
		require.NoError(t, l.Close(background))
	}
	_, err := lock.NewLocker(lock.LockerConfig{Store: store, TTL: 8 * time.Second, RenewEvery: 5 * time.Second})
	require.ErrorIs(t, err, dcs.ErrInvalid)
}
