package suite_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storefault"
)

// adopter is a node that holds the lock for as long as it can. It adopts the lock after losing its
// lease or restarting, and occasionally releases it.
type adopter struct {
	w    *lockWorld
	name string
	rand *rand.Rand

	locker *lock.Locker
	store  *storefault.Store
	rule   func(storefault.Call) storefault.Fault
	former []*lock.Lease // leases of this incarnation, not all of them released

	mu      sync.Mutex
	lease   *lock.Lease // the lease that the node relies on
	adopted int
}

// restart starts a new incarnation. Requests from the previous one may still be applied.
func (a *adopter) restart() {
	ended, cancel := context.WithCancel(background)
	cancel()
	if a.locker != nil {
		a.store.SetRule(storefault.Partitioned)
		_ = a.locker.Close(ended)
	}
	a.former = nil
	a.locker, a.store = a.w.node(a.name)
	a.rule = badNetwork(rand.New(rand.NewPCG(a.rand.Uint64(), 0)))
	a.store.SetRule(a.rule)
}

// badNetwork returns a rule that injects a fault into 30% of calls.
func badNetwork(random *rand.Rand) func(storefault.Call) storefault.Fault {
	delay := func(most time.Duration) time.Duration { return 1 + time.Duration(random.Int64N(int64(most))) }
	return func(storefault.Call) storefault.Fault {
		switch random.IntN(20) {
		case 0:
			return storefault.Fault{Fail: true, Lost: true}
		case 1:
			return storefault.Fault{Fail: true, Late: delay(2 * time.Second)}
		case 2:
			return storefault.Fault{Fail: true, Late: delay(20 * time.Second)}
		case 3:
			return storefault.Fault{Request: delay(3 * time.Second), Reply: delay(3 * time.Second)}
		case 4:
			return storefault.Fault{Lost: true}
		case 5:
			return storefault.Fault{Mute: true}
		}
		return storefault.Fault{Request: delay(10 * time.Millisecond), Reply: delay(10 * time.Millisecond)}
	}
}

func (a *adopter) setLease(ls *lock.Lease, adopted int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lease = ls
	a.adopted += adopted
	if ls != nil {
		a.former = append(a.former, ls)
	}
}

// run competes for the lock until ctx is done.
func (a *adopter) run(ctx context.Context) {
	a.restart()
	var token dcs.Revision // token of the lock to adopt, or zero
	for ctx.Err() == nil {
		time.Sleep(time.Duration(1+a.rand.IntN(1000)) * time.Millisecond)
		if a.rand.IntN(5) == 0 {
			a.setLease(nil, 0)
			a.restart()
		}
		if n := len(a.former); n > 0 && a.rand.IntN(4) == 0 { // possibly a repeated release
			_ = a.former[a.rand.IntN(n)].Release(ctx)
		}
		var lease *lock.Lease
		var err error
		if token == 0 {
			lease, err = a.locker.TryAcquire(ctx, lockKey, []byte(a.name))
		} else if lease, err = a.locker.Adopt(ctx, lockKey, token, []byte(a.name), a.count(ctx)); err == nil {
			assert.GreaterOrEqual(a.w.t, lease.Token(), token)
		}
		if errors.Is(err, lock.ErrLockLost) || errors.Is(err, lock.ErrReleased) {
			token = 0
		}
		if err != nil {
			continue
		}
		a.setLease(lease, min(1, int(token)))
		token = lease.Token()
		give := a.rand.IntN(3) == 0
		patience, cancel := context.WithTimeout(ctx, time.Duration(a.rand.IntN(int(30*time.Second))))
		select {
		case <-patience.Done():
		case <-lease.Context().Done():
		}
		cancel()
		switch {
		case give:
			_ = lease.Release(ctx)
		case lease.Check() == nil:
			a.store.SetRule(storefault.HalfOpen)
			<-lease.Context().Done()
			a.store.SetRule(a.rule)
		}
	}
}

// count randomly returns either an empty transaction or a compare-and-swap of a record.
func (a *adopter) count(ctx context.Context) dcs.Txn {
	if a.rand.IntN(2) == 0 {
		return dcs.Txn{}
	}
	kv, err := a.w.admin.Get(ctx, recordKey)
	if err != nil {
		kv = dcs.KV{}
	}
	return dcs.Txn{
		If:   []dcs.Guard{dcs.At(recordKey, kv.Revision)},
		Then: []dcs.Op{{Key: recordKey, Value: append(kv.Value, 'x')}},
	}
}

// check asserts that the node's lease, if valid, matches the key in the store.
func (a *adopter) check() (valid bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.lease == nil || a.lease.Check() != nil {
		return false
	}
	kv := a.w.key(lockKey)
	require.Equal(a.w.t, a.lease.Session(), kv.Session, "%s relies on a key of another session", a.name)
	require.Equal(a.w.t, a.lease.Token(), kv.Created, "%s relies on a stale token", a.name)
	return true
}

// TestAdoptUnderFaults has nodes compete over a faulty network while they adopt lost locks, restart
// and release repeatedly. It verifies that a valid lease always matches the store, which implies
// that there are never two.
func TestAdoptUnderFaults(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var mu sync.Mutex
	adopted := map[bool]int{}
	t.Cleanup(func() {
		for creates, n := range adopted {
			assert.Positive(t, n, "token grows %t: nothing was adopted", creates)
		}
	})
	for seed := range uint64(12) {
		for _, creates := range []bool{false, true} {
			t.Run(fmt.Sprintf("seed %d, token grows %t", seed, creates), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					n := adoptUnderFaults(t, seed, creates)
					mu.Lock()
					defer mu.Unlock()
					adopted[creates] += n
				})
			})
		}
	}
}

func adoptUnderFaults(t *testing.T, seed uint64, creates bool) (adopted int) {
	t.Helper()
	cluster := memory.New(memory.Config{Clock: clock.New(), MoveCreates: creates})
	t.Cleanup(cluster.Close)
	w := &lockWorld{t: t, cluster: cluster, admin: cluster.Client("admin")}
	ctx, cancel := context.WithCancel(background)
	var wg sync.WaitGroup
	nodes := make([]*adopter, 3)
	for i := range nodes {
		nodes[i] = &adopter{w: w, name: string(rune('a' + i)), rand: rand.New(rand.NewPCG(seed, uint64(i)))}
		wg.Go(func() { nodes[i].run(ctx) })
	}
	for range 4 * 60 * 10 {
		time.Sleep(250*time.Millisecond + 1)
		synctest.Wait()
		for _, a := range nodes {
			a.check()
		}
	}
	cancel()
	wg.Wait()
	for _, a := range nodes {
		adopted += a.adopted
	}
	return adopted
}
