package suite_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/storefault"
)

// TestLeaseGuardFences verifies that the token rejects writes under an old lease without relying on
// clocks, even if the same node holds the lock again.
func TestLeaseGuardFences(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		write := func(ls *lock.Lease, value string) error {
			_, err := w.admin.Commit(background, dcs.Txn{
				If:   []dcs.Guard{ls.Guard()},
				Then: []dcs.Op{{Key: "/service/test/record", Value: []byte(value)}},
			})
			return err
		}
		old, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.NoError(t, write(old, "1"))
		require.NoError(t, old.Release(background))
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.ErrorIs(t, write(old, "2"), dcs.ErrConflict)
		require.NoError(t, write(lease, "3"))
	})
}

// TestLeaseValueRewritten verifies that the holder can rewrite the lock's value and keep its lease.
func TestLeaseValueRewritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		lease, err := l.TryAcquire(background, lockKey, []byte("1"))
		require.NoError(t, err)
		_, err = f.Commit(background, dcs.Txn{
			If:   []dcs.Guard{lease.Guard()},
			Then: []dcs.Op{{Key: lockKey, Value: []byte("2"), Session: lease.Session()}},
		})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, lease.Check())
		require.NoError(t, lease.Release(background))
		require.False(t, w.exists(lockKey))
	})
}

// TestLeaseRewrittenManually verifies that an external write to the lock key neither ends the lease
// nor prevents its release, even if it detaches the key from the session.
func TestLeaseRewrittenManually(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{0, time.Minute} {
		for _, session := range []bool{true, false} {
			t.Run(fmt.Sprintf("released after %s, bound %t", wait, session), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := newLockWorld(t)
					l, _ := w.node("a")
					_, err := l.TryAcquire(background, lockKey+"/other", nil)
					require.NoError(t, err)
					lease, err := l.TryAcquire(background, lockKey, []byte("1"))
					require.NoError(t, err)
					op := dcs.Op{Key: lockKey, Value: []byte("2")}
					if session {
						op.Session = lease.Session()
					}
					_, err = w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{op}})
					require.NoError(t, err)
					time.Sleep(wait)
					require.NoError(t, lease.Check())
					require.NoError(t, lease.Release(background))
					require.False(t, w.exists(lockKey))
				})
			})
		}
	}
}

// TestLeaseReleaseUnreadable verifies that Release fails if its outcome is unknown and the key
// cannot be read.
func TestLeaseReleaseUnreadable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		_, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(func(c storefault.Call) storefault.Fault {
			return storefault.Fault{Fail: c.Kind == storefault.Get || c.Deletes(lockKey)}
		})
		require.Error(t, lease.Release(background))
		f.SetRule(nil)
		require.False(t, w.exists(lockKey))
		require.NoError(t, lease.Release(background))
	})
}

// TestLeaseReleaseWithOwnEndedContext verifies that Release fails when it is passed the lease's own
// canceled context.
func TestLeaseReleaseWithOwnEndedContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(storefault.HalfOpen)
		<-lease.Context().Done()
		f.SetRule(nil)
		require.ErrorIs(t, lease.Release(lease.Context()), lock.ErrExpired)
		require.True(t, w.exists(lockKey))
		require.NoError(t, lease.Release(background))
		require.False(t, w.exists(lockKey))
	})
}

func TestLeaseContextOutlivesAcquireContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		ctx, cancel := context.WithCancel(background)
		lease, err := l.Acquire(ctx, lockKey, nil)
		require.NoError(t, err)
		cancel()
		synctest.Wait()
		require.NoError(t, lease.Check())
		require.NoError(t, lease.Context().Err())
	})
}

func TestNewLockerRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{}).Client("a")
	_, err := lock.NewLocker(lock.LockerConfig{})
	require.ErrorContains(t, err, "Store is required")
	_, err = lock.NewLocker(lock.LockerConfig{Store: store, Margin: 5 * time.Second})
	require.ErrorContains(t, err, "margin 5s + 2 × renew 3s = 11s ≥ ttl 10s")
	_, err = lock.NewLocker(lock.LockerConfig{Store: store, RenewEvery: -1})
	require.ErrorContains(t, err, "renew must be positive, got -1ns")
}
