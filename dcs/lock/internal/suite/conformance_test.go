package suite_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storefault"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestMain(m *testing.M) {
	testbed.SetParallelism(3)
	m.Run()
}

// lockConnect opens a connection to a store.
type lockConnect func(ctx context.Context) (dcs.Store, error)

// lockBackend is a dcs implementation to test the Locker against.
type lockBackend struct {
	name string
	// start starts the backend. The returned function is called once per case, from the body that
	// the leaf field runs. Cases may share a store, because each uses its own key.
	start func(t *testing.T) func(t *testing.T) lockConnect
	// leaf runs the body of one case.
	leaf func(t *testing.T, body func(*testing.T))
	// unreachable connects to an address where nothing is listening. It is nil for in-memory
	// backends.
	unreachable lockConnect
}

var lockBackends = []lockBackend{
	memoryBackend("memory", memory.Config{}, false),
	memoryBackend("memory-proves", memory.Config{MaxTxn: 64}, true), // MaxTxn is below the number of locks in some cases
	memoryBackend("memory-move-creates", memory.Config{MoveCreates: true}, false),
	{
		name:        "etcd",
		leaf:        inRealTime,
		unreachable: func(ctx context.Context) (dcs.Store, error) { return openEtcd(ctx, "http://127.0.0.1:1") },
		start: func(t *testing.T) func(*testing.T) lockConnect {
			server := testbed.StartEtcd(t)
			return func(*testing.T) lockConnect {
				return func(ctx context.Context) (dcs.Store, error) { return openEtcd(ctx, server.Endpoints()...) }
			}
		},
	},
	{
		name:        "zookeeper",
		leaf:        inRealTime,
		unreachable: func(ctx context.Context) (dcs.Store, error) { return openZooKeeper(ctx, "127.0.0.1:1") },
		start: func(t *testing.T) func(*testing.T) lockConnect {
			prove.OnlyExhaustive(t) // the conformance suite of dcs/zk also contends for a lock
			server := testbed.StartZooKeeper(t)
			return func(*testing.T) lockConnect {
				return func(ctx context.Context) (dcs.Store, error) { return openZooKeeper(ctx, server.Address()) }
			}
		},
	},
}

// memoryBackend returns an in-memory backend. If the proves argument is true, its sessions
// implement dcs.Prover.
func memoryBackend(name string, cfg memory.Config, proves bool) lockBackend {
	return lockBackend{
		name: name,
		leaf: synctest.Test,
		start: func(*testing.T) func(*testing.T) lockConnect {
			return func(t *testing.T) lockConnect {
				cfg := cfg
				cfg.Clock = clock.New()
				cluster := memory.New(cfg)
				t.Cleanup(cluster.Close)
				return func(context.Context) (dcs.Store, error) {
					if proves {
						return storefault.Proving{Store: cluster.Client("client")}, nil
					}
					return cluster.Client("client"), nil
				}
			}
		},
	}
}

func inRealTime(t *testing.T, body func(*testing.T)) {
	t.Helper()
	body(t)
}

func openEtcd(ctx context.Context, endpoints ...string) (dcs.Store, error) {
	s, err := etcd.Open(ctx, etcd.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func openZooKeeper(ctx context.Context, servers ...string) (dcs.Store, error) {
	s, err := zk.Open(ctx, zk.Config{Servers: servers, DialTimeout: 10 * time.Second})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// lockCase tests one guarantee of the Locker.
type lockCase struct {
	name string
	// meaning describes the consequence of a failure for users of the lock.
	meaning string
	run     func(b *lockBench)
}

// concurrentCases keeps the cases from overloading a server on a busy host.
const concurrentCases = 30

// TestLockerConformance verifies the Locker's guarantees against every backend. The cases of a
// backend run concurrently regardless of -parallel, because they mostly wait.
func TestLockerConformance(t *testing.T) {
	t.Parallel()
	for _, backend := range lockBackends {
		t.Run(backend.name, func(t *testing.T) {
			t.Parallel()
			store := backend.start(t)
			var wg sync.WaitGroup
			defer wg.Wait()
			slots := make(chan struct{}, concurrentCases)
			for _, c := range lockCases {
				slots <- struct{}{}
				wg.Go(func() {
					defer func() { <-slots }()
					t.Run(c.name, func(t *testing.T) { backend.run(t, store, c) })
				})
			}
		})
	}
}

func (backend lockBackend) run(t *testing.T, store func(*testing.T) lockConnect, c lockCase) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("consequence of this failure: %s", c.meaning)
		}
	})
	backend.leaf(t, func(t *testing.T) {
		t.Helper()
		c.run(newLockBench(t, store(t), c.name))
	})
}

// caseTimeout makes a hanging case fail.
const caseTimeout = 3 * time.Minute

// lockBench is the fixture of a case.
type lockBench struct {
	t       *testing.T
	ctx     context.Context // expires after caseTimeout
	connect lockConnect
	admin   dcs.Store
	key     string // the case's lock key, and the prefix of its other keys
}

func newLockBench(t *testing.T, connect lockConnect, name string) *lockBench {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	t.Cleanup(cancel)
	b := &lockBench{t: t, ctx: ctx, connect: connect, key: "/locks/" + name + "/lock"}
	b.admin = b.open()
	return b
}

// open opens a connection that is closed at the end of the case.
func (b *lockBench) open() dcs.Store {
	b.t.Helper()
	s, err := b.connect(b.ctx)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { require.NoError(b.t, s.Close()) })
	return s
}

// Timing presets: with longTTL leases rarely expire, with shortTTL they expire quickly, and with
// noRenewal nothing is renewed during a case.
var (
	longTTL   = lock.LockerConfig{TTL: time.Minute, RenewEvery: 5 * time.Second, Margin: 2 * time.Second, Request: 5 * time.Second}
	shortTTL  = lock.LockerConfig{TTL: 15 * time.Second, RenewEvery: 3750 * time.Millisecond, Margin: 2500 * time.Millisecond, Request: 2500 * time.Millisecond}
	noRenewal = lock.LockerConfig{TTL: time.Hour, RenewEvery: 20 * time.Minute, Margin: 2 * time.Minute, Request: 20 * time.Second}
)

// node returns a Locker with its own fault-injecting connection. At the end of the case, the faults
// are removed and the Locker is closed.
func (b *lockBench) node(timing lock.LockerConfig, change ...func(*lock.LockerConfig)) (*lock.Locker, *storefault.Store) {
	b.t.Helper()
	store := storefault.New(b.open())
	cfg := timing
	cfg.Store = store
	for _, f := range change {
		f(&cfg)
	}
	l, err := lock.NewLocker(cfg)
	require.NoError(b.t, err)
	b.t.Cleanup(func() {
		store.SetRule(nil)
		ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
		defer cancel()
		require.NoError(b.t, l.Close(ctx))
	})
	return l, store
}

// until waits until the condition is true.
func (b *lockBench) until(what string, is func() bool) {
	b.t.Helper()
	for began := time.Now(); !is(); {
		timer := time.NewTimer(min(5*time.Millisecond+time.Since(began)/10, 100*time.Millisecond))
		select {
		case <-timer.C:
		case <-b.ctx.Done():
			require.FailNow(b.t, "timed out waiting until "+what)
		}
	}
}

// ended waits for the end of a lease and returns its cause.
func (b *lockBench) ended(lease *lock.Lease) error {
	b.t.Helper()
	select {
	case <-lease.Context().Done():
	case <-b.ctx.Done():
		require.FailNow(b.t, "the lease did not end")
	}
	return context.Cause(lease.Context())
}

// renewed waits until the lease has been extended n times.
func (b *lockBench) renewed(lease *lock.Lease, n int) {
	b.t.Helper()
	for range n {
		until := lease.Until()
		b.until("the lease is renewed", func() bool {
			require.NoError(b.t, lease.Check())
			return lease.Until().After(until)
		})
	}
	require.NoError(b.t, lease.Check())
}

// acquire acquires the case's lock.
func (b *lockBench) acquire(l *lock.Locker, value string) *lock.Lease {
	b.t.Helper()
	lease, err := l.Acquire(b.ctx, b.key, []byte(value))
	require.NoError(b.t, err)
	return lease
}

// requireHeld asserts that l cannot acquire the lock because it is held.
func (b *lockBench) requireHeld(l *lock.Locker) *lock.HeldError {
	b.t.Helper()
	for {
		_, err := l.TryAcquire(b.ctx, b.key, []byte("intruder"))
		if held := (*lock.HeldError)(nil); errors.As(err, &held) {
			return held
		}
		require.Error(b.t, err, "acquired a lock that is already held")
		require.False(b.t, errors.Is(err, lock.ErrClosed) || b.ctx.Err() != nil, "%v", err)
	}
}

// retry repeats an idempotent call of the test until the store has answered. A client closes its
// connection if a busy host stalls for a few seconds.
func (b *lockBench) retry(call func() error) (err error) {
	b.t.Helper()
	b.until("the store answers", func() bool {
		err = call()
		return !errors.Is(err, dcs.ErrUnavailable) && !errors.Is(err, dcs.ErrAmbiguous)
	})
	return err
}

// commit executes an idempotent transaction.
func (b *lockBench) commit(txn dcs.Txn) error {
	b.t.Helper()
	return b.retry(func() error {
		_, err := b.admin.Commit(b.ctx, txn)
		return err
	})
}

// read returns a key, and whether it exists.
func (b *lockBench) read(key string) (dcs.KV, bool) {
	b.t.Helper()
	var kv dcs.KV
	err := b.retry(func() (err error) {
		kv, err = b.admin.Get(b.ctx, key)
		return err
	})
	if errors.Is(err, dcs.ErrNotFound) {
		return dcs.KV{}, false
	}
	require.NoError(b.t, err)
	return kv, true
}

// requireStored asserts that the lock key in the store matches the lease.
func (b *lockBench) requireStored(lease *lock.Lease) {
	b.t.Helper()
	kv, exists := b.read(lease.Key())
	require.True(b.t, exists, "the lock key does not exist")
	require.Equal(b.t, lease.Token(), kv.Created)
	require.Equal(b.t, lease.Session(), kv.Session)
}

// gone waits until a key does not exist.
func (b *lockBench) gone(key string) {
	b.t.Helper()
	b.until(key+" is deleted", func() bool {
		_, exists := b.read(key)
		return !exists
	})
}

// deleteKey deletes a key directly, as an operator would.
func (b *lockBench) deleteKey(key string) {
	b.t.Helper()
	kv, exists := b.read(key)
	if !exists {
		return
	}
	// The guard keeps a retry from deleting a key that has been created again.
	err := b.commit(dcs.Txn{If: []dcs.Guard{dcs.Held(key, kv.Created)}, Then: []dcs.Op{{Key: key, Delete: true}}})
	if !errors.Is(err, dcs.ErrConflict) {
		require.NoError(b.t, err)
	}
}

// write writes a record under the guard of a lease.
func (b *lockBench) write(lease *lock.Lease) error {
	return b.commit(dcs.Txn{
		If:   []dcs.Guard{lease.Guard()},
		Then: []dcs.Op{{Key: b.key + "-record", Value: fmt.Append(nil, lease.Token())}},
	})
}

// fenced asserts that the store rejects writes under the lease's guard.
func (b *lockBench) fenced(lease *lock.Lease) {
	b.t.Helper()
	require.ErrorIs(b.t, b.write(lease), dcs.ErrConflict)
}
