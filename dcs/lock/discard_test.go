package lock

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// TestDiscardedLeasesLeaveNoSession verifies that sessions do not accumulate when leases repeatedly
// expire and are discarded. A session with an unreleased lease stays until that lease is released.
func TestDiscardedLeasesLeaveNoSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(memory.Config{Clock: clock.New()}).Client("a")
		defer func() { require.NoError(t, store.Close()) }()
		var unhealthy atomic.Bool
		l, err := NewLocker(LockerConfig{Store: store, HealthCheck: func(context.Context) error {
			if unhealthy.Load() {
				return errors.New("unhealthy")
			}
			return nil
		}})
		require.NoError(t, err)
		defer func() { require.NoError(t, l.Close(t.Context())) }()
		take := func(key string) *Lease {
			lease, err := l.TryAcquire(t.Context(), key, nil)
			require.NoError(t, err)
			return lease
		}
		sessions := func() int {
			synctest.Wait()
			l.mu.Lock()
			defer l.unlock()
			return len(l.sessions)
		}
		for range 3 {
			shown, led := take("/shown"), take("/led")
			unhealthy.Store(true)
			<-led.Context().Done()
			unhealthy.Store(false)
			shown.discard()
			require.Equal(t, 1, sessions(), "work under the other lock may still be running")
			_, err = store.Get(t.Context(), "/led")
			require.NoError(t, err)
			require.NoError(t, led.Release(t.Context()))
			require.Zero(t, sessions())

			alone := take("/shown")
			unhealthy.Store(true)
			<-alone.Context().Done()
			unhealthy.Store(false)
			require.Equal(t, 1, sessions())
			alone.discard()
			require.Zero(t, sessions())
			_, err = store.Get(t.Context(), "/shown")
			require.ErrorIs(t, err, dcs.ErrNotFound)
		}
	})
}
