package suite_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// etcdNode returns a Locker on a real etcd server. Its timeouts allow for a busy host.
func etcdNode(ctx context.Context, t *testing.T, server *testbed.EtcdServer, name string, change ...func(*lock.LockerConfig)) (*lock.Locker, dcs.Store) {
	t.Helper()
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: server.Endpoints()})
	require.NoError(t, err)
	cfg := lock.LockerConfig{Store: store, TTL: 20 * time.Second, RenewEvery: 5 * time.Second, Margin: 2 * time.Second, Request: 5 * time.Second}
	for _, f := range change {
		f(&cfg)
	}
	l, err := lock.NewLocker(cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		require.NoError(t, l.Close(closing), name)
		require.NoError(t, store.Close(), name)
	})
	return l, store
}

// TestLockerOnEtcd follows a lock on a real etcd server as it is acquired, awaited, handed over,
// deleted, and finally expires while the server is paused.
func TestLockerOnEtcd(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	a, _ := etcdNode(ctx, t, server, "a")
	b, store := etcdNode(ctx, t, server, "b")

	lease, err := a.TryAcquire(ctx, lockKey, []byte("a"))
	require.NoError(t, err)
	_, err = b.TryAcquire(ctx, lockKey, []byte("b"))
	require.ErrorIs(t, err, lock.ErrHeld)
	next := make(chan *lock.Lease, 1)
	go func() {
		got, _ := b.Acquire(ctx, lockKey, []byte("b"))
		next <- got
	}()
	until := lease.Until()
	require.Eventually(t, func() bool { return lease.Until().After(until) }, 30*time.Second, 20*time.Millisecond, "renewed")
	require.NoError(t, lease.Release(ctx))
	second := <-next
	require.NotNil(t, second)
	require.Greater(t, second.Token(), lease.Token())

	_, err = store.Commit(ctx, dcs.Txn{If: []dcs.Guard{lease.Guard()}})
	require.ErrorIs(t, err, dcs.ErrConflict, "the old token must be rejected")
	_, err = store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Delete: true}}})
	require.NoError(t, err)
	<-second.Context().Done()
	require.ErrorIs(t, second.Check(), lock.ErrLockLost)
	require.NoError(t, second.Release(ctx))

	third, err := a.TryAcquire(ctx, lockKey, []byte("a"))
	require.NoError(t, err)
	require.NoError(t, server.Pause())
	<-third.Context().Done()
	require.ErrorIs(t, third.Check(), lock.ErrExpired)
	require.NoError(t, server.Resume())
	require.NoError(t, third.Release(ctx))
	fourth, err := b.Acquire(ctx, lockKey, []byte("b"))
	require.NoError(t, err)
	require.Greater(t, fourth.Token(), third.Token())
}

// TestAdoptOnEtcd moves a lock through three sessions of two Lockers on a real etcd server: first
// after a host suspend, then after a process restart.
func TestAdoptOnEtcd(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	wall := &steppedWall{}
	former, store := etcdNode(ctx, t, server, "a", func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
	first, err := former.TryAcquire(ctx, lockKey, []byte("a"))
	require.NoError(t, err)
	wall.step(time.Minute)
	require.ErrorIs(t, first.Check(), lock.ErrExpired)
	record := dcs.Txn{If: []dcs.Guard{dcs.At(recordKey, 0)}, Then: []dcs.Op{{Key: recordKey, Value: []byte("1")}}}
	second, err := former.Adopt(ctx, lockKey, first.Token(), []byte("a"), record)
	require.NoError(t, err)
	require.Equal(t, first.Token(), second.Token(), "etcd preserves the token")
	require.NoError(t, first.Release(ctx))

	l, _ := etcdNode(ctx, t, server, "a")
	third, err := l.Adopt(ctx, lockKey, second.Token(), []byte("a"), dcs.Txn{If: []dcs.Guard{{Key: recordKey, Revision: 1}}})
	require.ErrorIs(t, err, dcs.ErrConflict)
	require.Nil(t, third)
	third, err = l.Adopt(ctx, lockKey, second.Token(), []byte("a"), dcs.Txn{})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return errors.Is(second.Check(), lock.ErrLockLost) }, 30*time.Second, 20*time.Millisecond,
		"the previous holder must notice the loss")
	require.NoError(t, former.Close(ctx), "closing the previous holder's session")
	kv, err := store.Get(ctx, lockKey)
	require.NoError(t, err)
	require.Equal(t, third.Session(), kv.Session)
	require.Equal(t, third.Token(), kv.Created)
	until := third.Until()
	require.Eventually(t, func() bool { return third.Until().After(until) }, 30*time.Second, 20*time.Millisecond, "renewed")
	require.NoError(t, third.Check())
	require.NoError(t, third.Release(ctx))
	_, err = store.Get(ctx, lockKey)
	require.ErrorIs(t, err, dcs.ErrNotFound)
}

// TestLockerOnEtcdHoldsMany verifies that checking many locks during a renewal stays within etcd's
// transaction size limit.
func TestLockerOnEtcdHoldsMany(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartEtcd(t)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	l, _ := etcdNode(ctx, t, server, "a")
	var last *lock.Lease
	for i := range 130 {
		var err error
		last, err = l.TryAcquire(ctx, fmt.Sprintf("%s/%d", lockKey, i), nil)
		require.NoError(t, err)
	}
	until := last.Until()
	require.Eventually(t, func() bool { return last.Until().After(until) }, 30*time.Second, 20*time.Millisecond, "renewed")
}
