package suite_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
)

// slowReadStore delays every Get, and rejects all writes while rejecting is set.
type slowReadStore struct {
	dcs.Store
	rejecting atomic.Bool
	reads     atomic.Int64
}

func (s *slowReadStore) Get(ctx context.Context, key string) (dcs.KV, error) {
	s.reads.Add(1)
	time.Sleep(20 * time.Millisecond)
	return s.Store.Get(ctx, key)
}

func (s *slowReadStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if s.rejecting.Load() && len(txn.Then) > 0 {
		return 0, dcs.ErrUnavailable
	}
	return s.Store.Commit(ctx, txn)
}

// TestManyLocks verifies that per-lock work does not delay the renewal that all leases depend on.
// Reading each of the 500 locks once would take longer than the TTL.
func TestManyLocks(t *testing.T) {
	t.Parallel()
	const locks = 500
	for name, disturb := range map[string]func(*testing.T, *slowReadStore, *lock.Locker){
		"one lock key is rewritten": func(t *testing.T, store *slowReadStore, _ *lock.Locker) {
			_, err := dcs.Put(t.Context(), store, "/tenants/123", nil)
			require.NoError(t, err)
		},
		"many acquisitions are rejected": func(t *testing.T, store *slowReadStore, locker *lock.Locker) {
			store.rejecting.Store(true)
			defer store.rejecting.Store(false)
			for i := range locks {
				_, err := locker.TryAcquire(t.Context(), fmt.Sprint("/other/", i), nil)
				require.ErrorIs(t, err, dcs.ErrUnavailable)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := memory.New(memory.Config{})
				defer cluster.Close()
				store := &slowReadStore{Store: cluster.Client("a")}
				locker, err := lock.NewLocker(lock.LockerConfig{Store: store})
				require.NoError(t, err)
				defer locker.Close(context.Background()) //nolint:errcheck // test cleanup
				leases := make([]*lock.Lease, locks)
				for i := range leases {
					leases[i], err = locker.Acquire(t.Context(), fmt.Sprint("/tenants/", i), nil)
					require.NoError(t, err)
				}
				disturb(t, store, locker)
				time.Sleep(time.Minute)
				for _, lease := range leases {
					require.NoError(t, lease.Check())
				}
			})
		})
	}
}

// TestManyWaiters verifies that many waiters retry less often, but still notice a release at once.
func TestManyWaiters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const locks = 1000
		cluster := memory.New(memory.Config{})
		defer cluster.Close()
		store := &slowReadStore{Store: cluster.Client("b")}
		holder, err := lock.NewLocker(lock.LockerConfig{Store: cluster.Client("a")})
		require.NoError(t, err)
		waiter, err := lock.NewLocker(lock.LockerConfig{Store: store})
		require.NoError(t, err)
		defer waiter.Close(context.Background()) //nolint:errcheck // test cleanup
		var wg sync.WaitGroup
		for i := range locks {
			key := fmt.Sprintf("/tenants/%04d", i)
			_, err := holder.Acquire(t.Context(), key, nil)
			require.NoError(t, err)
			wg.Go(func() {
				if _, err := waiter.Acquire(t.Context(), key, nil); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(30 * time.Second)
		require.Less(t, store.reads.Load(), int64(7*locks), "a single waiter retries at least 10 times in 30 s")

		released := time.Now()
		require.NoError(t, holder.Close(t.Context()))
		wg.Wait()
		require.Less(t, time.Since(released), time.Second, "the retry timer takes at least 1.5 s")
	})
}
