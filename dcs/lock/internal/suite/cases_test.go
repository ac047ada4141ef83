package suite_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/test/storefault"
)

var lockCases = append([]lockCase{
	{"OneHolder", "two nodes can hold the same lock at once.", lockOneHolder},
	{"TokenGrows", "a delayed write from an earlier holder can pass the guard of a later holder.", lockTokenGrows},
	{"GuardFences", "a former holder can overwrite the current holder's data.", lockGuardFences},
	{"CountedFromSending", "with slow replies, a node can believe that it holds a lock that the store has granted to another node.", lockCountedFromSending},
	{"ManyLocksOneSession", "each lock needs its own session, or losing one lock affects another.", lockManyLocksOneSession},
	{"IdleCost", "idle holders put unnecessary load on the store.", lockIdleCost},
	{"WaiterIsWoken", "a released lock stays unused until the waiter's next poll.", lockWaiterIsWoken},
	{"HoldReleasesAfterWork", "the next holder can start while the previous holder's work is still running.", lockHoldReleasesAfterWork},
	{"HeldByName", "a restarted node mistakes its predecessor's lock for its own, and can lose it without noticing.", lockHeldByName},
	{"KeyDeleted", "a holder never notices that an operator deleted its lock.", lockKeyDeleted},
	{"KeyDeletedUnnoticed", "after an operator deletes a lock, another node can acquire it while the holder is still working.", lockKeyDeletedUnnoticed},
	{"KeyDeletedUnreleased", "after an operator deletes a lock, it is granted before the holder's work has stopped, or is never granted again.", lockKeyDeletedUnreleased},
	{"TwinDeleted", "a deleted companion key is not restored, which leaves the lock unprotected against deletion.", lockTwinDeleted},
	{"ReleaseAfterLoss", "a late release by a former holder frees the current holder's lock.", lockReleaseAfterLoss},
	{"SessionEnded", "a holder continues after the store has ended its session.", lockSessionEnded},
	{"PausedHolder", "a paused process resumes as the holder of a lock that another node has acquired.", lockPausedHolder},
	{"WallClockStep", "a suspended host does not notice the elapsed time, or setting the clock back extends a lease.", lockWallClockStep},
	{"HealthCheckFails", "an unhealthy node keeps the lock.", lockHealthCheckFails},
	{"CarriesATransaction", "acquiring a lock and applying the accompanying operations is not atomic.", lockCarriesATransaction},
	{"Adopt", "a restarted node loses its lock, or two processes rely on the same lock.", lockAdopt},
	{"CancelDuringAcquire", "a lock can be held without its owner knowing, which blocks all other nodes.", lockCancelDuringAcquire},
	{"CloseReleasesAll", "a clean shutdown blocks other nodes as long as a crash does.", lockCloseReleasesAll},
	{"BadInput", "a programming error is reported as an outage, or is retried indefinitely.", lockBadInput},
	{"StoreClosed", "a program keeps waiting for a store that it has closed.", lockStoreClosed},
}, slices.Concat(unknownOutcomes(), falseRejectionCases(), overlaps())...)

func lockOneHolder(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	other, _ := b.node(longTTL)
	lease := b.acquire(a, "a")
	require.NoError(t, lease.Check())
	require.Equal(t, b.key, lease.Key())
	b.requireStored(lease)
	for _, l := range []*lock.Locker{a, other} { // including the holder itself
		held := b.requireHeld(l)
		require.Equal(t, b.key, held.Key)
		require.Equal(t, "a", string(held.Holder.Value))
		require.Equal(t, lease.Token(), held.Holder.Created)
		require.Equal(t, lease.Session(), held.Holder.Session)
	}
	kv, err := other.Holder(b.ctx, b.key)
	require.NoError(t, err)
	require.Equal(t, lease.Token(), kv.Created)
	b.renewed(lease, 2)

	require.NoError(t, lease.Release(b.ctx))
	require.ErrorIs(t, lease.Check(), lock.ErrReleased)
	require.ErrorIs(t, context.Cause(lease.Context()), lock.ErrReleased)
	require.NoError(t, lease.Release(b.ctx), "a second release is a no-op")
	_, err = other.Holder(b.ctx, b.key)
	require.ErrorIs(t, err, dcs.ErrNotFound)
	require.NoError(t, b.acquire(other, "other").Check())
}

func lockTokenGrows(b *lockBench) {
	t := b.t
	l, f := b.node(shortTTL)
	ends := []struct {
		name string
		end  func(*lock.Lease)
	}{
		{"release", func(ls *lock.Lease) { require.NoError(t, ls.Release(b.ctx)) }},
		{"deletion", func(ls *lock.Lease) { b.deleteKey(ls.Key()) }},
		{"session closed", func(*lock.Lease) { require.NoError(t, f.Session().Close(b.ctx)) }},
		{"expiry", func(ls *lock.Lease) {
			f.SetRule(storefault.Partitioned)
			require.Error(t, b.ended(ls))
			b.gone(ls.Key())
			f.SetRule(nil)
		}},
	}
	var before []*lock.Lease
	for _, by := range ends {
		lease := b.acquire(l, "a")
		for _, old := range before {
			require.Greater(t, lease.Token(), old.Token())
			b.fenced(old)
		}
		require.NoError(t, b.write(lease))
		by.end(lease)
		require.Error(t, b.ended(lease))
		before = append(before, lease)
	}
}

func lockGuardFences(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	other, f := b.node(longTTL)
	old := b.acquire(a, "a")
	require.NoError(t, b.write(old))
	require.NoError(t, old.Release(b.ctx))
	b.fenced(old)
	lease := b.acquire(other, "b")
	b.fenced(old)
	require.NoError(t, b.write(lease))

	// The holder may rewrite the lock's value without invalidating the guard.
	_, err := f.Commit(b.ctx, dcs.Txn{
		If: []dcs.Guard{lease.Guard()}, Then: []dcs.Op{{Key: b.key, Value: []byte("b too"), Session: lease.Session()}},
	})
	require.NoError(t, err)
	b.fenced(old)
	require.NoError(t, b.write(lease))
	b.renewed(lease, 2)
	b.requireStored(lease)
}

// lockCountedFromSending delays replies and verifies that the lease deadline is measured from when
// the renewal was sent.
func lockCountedFromSending(b *lockBench) {
	t := b.t
	const delay = 700 * time.Millisecond
	l, f := b.node(longTTL)
	var mu sync.Mutex
	var sent time.Time
	f.SetRule(func(c storefault.Call) storefault.Fault {
		mu.Lock()
		defer mu.Unlock()
		if c.Kind == storefault.Open || c.Kind == storefault.Renew {
			sent = time.Now()
		}
		return storefault.Fault{Reply: delay}
	})
	check := func(lease *lock.Lease) {
		mu.Lock()
		defer mu.Unlock()
		ttl := float64(f.Session().TTL())
		window := time.Duration(ttl*(1-leasing.DefaultMaxDrift)/(1+leasing.DefaultMaxDrift)) - longTTL.Margin
		require.False(t, lease.Until().After(sent.Add(window)), "%s too late", lease.Until().Sub(sent.Add(window)))
	}
	lease := b.acquire(l, "a")
	check(lease)
	for range 2 {
		b.renewed(lease, 1)
		check(lease)
	}
}

func lockManyLocksOneSession(b *lockBench) {
	t := b.t
	l, f := b.node(longTTL)
	leases := make([]*lock.Lease, 10)
	for i := range leases {
		var err error
		leases[i], err = l.Acquire(b.ctx, fmt.Sprintf("%s/%d", b.key, i), nil)
		require.NoError(t, err)
		require.Equal(t, f.Session().ID(), leases[i].Session())
	}
	require.Equal(t, 1, f.Count(storefault.Open))
	id, err := l.Session(b.ctx)
	require.NoError(t, err)
	require.Equal(t, f.Session().ID(), id)

	require.NoError(t, leases[0].Release(b.ctx))
	b.deleteKey(leases[1].Key())
	require.ErrorIs(t, b.ended(leases[1]), lock.ErrLockLost)
	b.renewed(leases[2], 1)
	for _, lease := range leases[2:] {
		require.NoError(t, lease.Check())
		b.requireStored(lease)
	}
	require.NoError(t, l.Close(b.ctx))
	for _, lease := range leases {
		_, exists := b.read(lease.Key())
		require.False(t, exists)
	}
}

// lockIdleCost counts the requests of an idle holder of many locks.
func lockIdleCost(b *lockBench) {
	t := b.t
	l, f := b.node(longTTL)
	var lease *lock.Lease
	for i := range 100 {
		var err error
		lease, err = l.Acquire(b.ctx, fmt.Sprintf("%s/%d", b.key, i), nil)
		require.NoError(t, err)
	}
	b.renewed(lease, 1)
	var mu sync.Mutex
	var sent []string
	f.SetRule(func(c storefault.Call) storefault.Fault {
		mu.Lock()
		defer mu.Unlock()
		sent = append(sent, c.Kind)
		return storefault.Fault{}
	})
	b.renewed(lease, 3)
	f.SetRule(nil)
	mu.Lock()
	defer mu.Unlock()
	calls := map[string]int{}
	for _, kind := range sent {
		calls[kind]++
	}
	require.Len(t, sent, calls[storefault.Renew]+calls[storefault.Commit], "%v", sent)
	require.GreaterOrEqual(t, calls[storefault.Renew], 3)
	require.LessOrEqual(t, calls[storefault.Commit], calls[storefault.Renew], "%v", sent)
}

// lockWaiterIsWoken verifies that a release wakes a waiter whose next poll is minutes away.
func lockWaiterIsWoken(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	waiter, f := b.node(noRenewal)
	lease := b.acquire(a, "a")
	next := make(chan *lock.Lease, 1)
	go func() {
		got, _ := waiter.Acquire(b.ctx, b.key, []byte("b"))
		next <- got
	}()
	b.until("the waiter has seen the lock", func() bool { return f.Count(storefault.Get) > 0 })
	require.NoError(t, lease.Release(b.ctx))
	got := <-next
	require.NotNil(t, got)
	require.Greater(t, got.Token(), lease.Token())
}

// lockHoldReleasesAfterWork verifies that Hold keeps the lock while canceled work shuts down. The
// work continues until the lease has been renewed twice more, or is lost by a premature release.
func lockHoldReleasesAfterWork(b *lockBench) {
	t := b.t
	a, f := b.node(longTTL)
	other, _ := b.node(longTTL)
	ctx, cancel := context.WithCancel(b.ctx)
	returned := make(chan error, 1)
	errWork := errors.New("work failed")
	begun, stopping := make(chan *lock.Lease, 1), make(chan struct{})
	finish, finishWork := context.WithCancel(b.ctx)
	defer finishWork()
	go func() {
		returned <- a.Hold(ctx, b.key, []byte("a"), func(ctx context.Context, ls *lock.Lease) error {
			begun <- ls
			<-ctx.Done()
			close(stopping)
			<-finish.Done()
			assert.NoError(t, ls.Check())
			return errWork
		})
	}()
	lease := <-begun
	cancel()
	<-stopping
	renewals := f.Count(storefault.Renew)
	b.until("the lease is renewed twice, or lost", func() bool {
		return f.Count(storefault.Renew) >= renewals+2 || lease.Check() != nil
	})
	require.NoError(t, lease.Check(), "the lock was released while the work was running")
	b.requireStored(lease)
	require.Equal(t, lease.Token(), b.requireHeld(other).Holder.Created)
	finishWork()
	require.ErrorIs(t, <-returned, errWork)
	_, exists := b.read(b.key)
	require.False(t, exists)
	require.Greater(t, b.acquire(other, "b").Token(), lease.Token())
}

// lockHeldByName verifies that a restarted node does not treat a lock as its own just because the
// value contains its name. The previous incarnation's session is still alive.
func lockHeldByName(b *lockBench) {
	t := b.t
	former, _ := b.node(noRenewal)
	lease := b.acquire(former, "a")
	again, _ := b.node(longTTL)
	_, err := again.TryAcquire(b.ctx, b.key, []byte("a"))
	require.ErrorIs(t, err, lock.ErrHeld)
	b.requireStored(lease)
	require.NoError(t, lease.Release(b.ctx))

	_, err = dcs.Create(b.ctx, b.admin, b.key, []byte("a"), "") // created manually
	require.NoError(t, err)
	_, err = again.TryAcquire(b.ctx, b.key, []byte("a"))
	require.ErrorIs(t, err, lock.ErrHeld)
}

func lockKeyDeleted(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	other, _ := b.node(longTTL)
	lost := b.acquire(a, "a")
	kept, err := a.Acquire(b.ctx, b.key+"-kept", nil)
	require.NoError(t, err)
	b.deleteKey(b.key)
	b.fenced(lost)
	require.ErrorIs(t, b.ended(lost), lock.ErrLockLost)
	require.ErrorIs(t, lost.Check(), lock.ErrLockLost)
	b.fenced(lost)
	require.NoError(t, lost.Release(b.ctx))
	next := b.acquire(other, "b")
	b.renewed(kept, 1)
	b.renewed(next, 1)
	b.requireStored(next)
	require.NoError(t, next.Release(b.ctx))
	require.Equal(t, kept.Session(), b.acquire(a, "a").Session(), "the session must still be usable")
}

// lockKeyDeletedUnnoticed verifies that no other node can acquire a lock whose key was deleted
// until the holder has released it.
func lockKeyDeletedUnnoticed(b *lockBench) {
	t := b.t
	a, _ := b.node(noRenewal)
	other, _ := b.node(longTTL)
	held := b.acquire(a, "a")
	b.deleteKey(b.key)
	for _, l := range []*lock.Locker{a, other} {
		_ = b.requireHeld(l)
	}
	require.Equal(t, b.key+leasing.TwinSuffix, b.requireHeld(other).Holder.Key)
	holder, err := other.Holder(b.ctx, b.key)
	require.NoError(t, err)
	require.Equal(t, held.Session(), holder.Session)
	require.NoError(t, held.Check(), "the holder cannot have noticed yet")
	require.NoError(t, held.Release(b.ctx))
	next := b.acquire(other, "b")
	require.Greater(t, next.Token(), held.Token())
	b.renewed(next, 1)
	b.requireStored(next)
}

// lockKeyDeletedUnreleased verifies that if the holder never releases a deleted lock, another node
// acquires it once the holder's work must have stopped.
func lockKeyDeletedUnreleased(b *lockBench) {
	t := b.t
	// The renewal that finds the deleted key takes five requests. They must fit into the lease even
	// if a busy server answers each just in time, or the other lock would expire.
	a, _ := b.node(shortTTL, func(cfg *lock.LockerConfig) { cfg.TTL *= 2 })
	other, _ := b.node(longTTL)
	lost := b.acquire(a, "a")
	kept, err := a.Acquire(b.ctx, b.key+"-kept", nil)
	require.NoError(t, err)
	b.deleteKey(b.key)
	next := b.acquire(other, "b")
	over := lost.Until().Add(shortTTL.Margin)
	require.ErrorIs(t, lost.Check(), lock.ErrLockLost)
	require.False(t, time.Now().Before(over), "the previous holder's work may run until %s", over)
	require.NoError(t, lost.Release(b.ctx))
	b.renewed(next, 1)
	b.requireStored(next)
	require.NoError(t, kept.Check())
}

// lockTwinDeleted verifies that a deleted companion key is restored and protects the lock again.
func lockTwinDeleted(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	other, _ := b.node(longTTL)
	lease := b.acquire(a, "a")
	b.deleteKey(b.key + leasing.TwinSuffix)
	b.until("the companion key is restored", func() bool {
		kv, exists := b.read(b.key + leasing.TwinSuffix)
		return exists && kv.Session == lease.Session()
	})
	b.renewed(lease, 2)
	b.requireStored(lease)
	b.deleteKey(b.key)
	_ = b.requireHeld(other)
	require.ErrorIs(t, b.ended(lease), lock.ErrLockLost)
	require.NoError(t, lease.Release(b.ctx))
	b.gone(b.key + leasing.TwinSuffix)
	require.NoError(t, b.acquire(other, "b").Check())
}

// lockReleaseAfterLoss releases a lease whose holder has not yet noticed that another node holds
// the lock.
func lockReleaseAfterLoss(b *lockBench) {
	t := b.t
	a, _ := b.node(noRenewal)
	other, _ := b.node(longTTL)
	lost := b.acquire(a, "a")
	b.deleteKey(b.key)
	b.deleteKey(b.key + leasing.TwinSuffix)
	next := b.acquire(other, "b")
	require.NoError(t, lost.Check(), "the holder cannot have noticed yet")
	require.NoError(t, lost.Release(b.ctx))
	b.requireStored(next)
	b.renewed(next, 1)
	require.NoError(t, b.write(next))
}

func lockSessionEnded(b *lockBench) {
	t := b.t
	l, f := b.node(longTTL)
	leases := []*lock.Lease{b.acquire(l, "a")}
	second, err := l.Acquire(b.ctx, b.key+"-2", nil)
	require.NoError(t, err)
	leases = append(leases, second)
	require.NoError(t, f.Session().Close(b.ctx))
	for _, lease := range leases {
		// The cause is ErrLockLost if the session ends between the renewal and the key check.
		cause := b.ended(lease)
		require.True(t, errors.Is(cause, dcs.ErrSessionLost) || errors.Is(cause, lock.ErrLockLost), "%v", cause)
		require.NoError(t, lease.Release(b.ctx))
		b.fenced(lease)
	}
	again := b.acquire(l, "a")
	require.NotEqual(t, leases[0].Session(), again.Session())
	require.Greater(t, again.Token(), leases[0].Token())
	require.Equal(t, 2, f.Count(storefault.Open))
}

// lockPausedHolder simulates a holder whose timers do not fire for longer than the TTL.
func lockPausedHolder(b *lockBench) {
	t := b.t
	a, _ := b.node(shortTTL, func(cfg *lock.LockerConfig) {
		frozen := time.Now()
		cfg.Clock, cfg.Wall = frozenTimers{clock.New(), clock.NewMock()}, func() time.Time { return frozen }
	})
	other, _ := b.node(longTTL)
	paused, err := a.TryAcquire(b.ctx, b.key, []byte("a"))
	require.NoError(t, err)
	next := b.acquire(other, "b")

	require.ErrorIs(t, paused.Check(), lock.ErrExpired, "the first check after the pause must fail")
	b.fenced(paused)
	require.Equal(t, next.Token(), b.requireHeld(a).Holder.Created)
	require.NoError(t, paused.Release(b.ctx))
	b.requireStored(next)
	b.renewed(next, 1)
}

func lockWallClockStep(b *lockBench) {
	t := b.t
	wall := &steppedWall{}
	l, f := b.node(shortTTL, func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
	lease := b.acquire(l, "a")
	wall.step(time.Hour)
	require.ErrorIs(t, lease.Check(), lock.ErrExpired)
	require.Error(t, lease.Context().Err())
	wall.step(-time.Hour)
	require.ErrorIs(t, lease.Check(), lock.ErrExpired, "expiry is permanent")
	require.NoError(t, lease.Release(b.ctx))

	again := b.acquire(l, "a")
	require.Greater(t, again.Token(), lease.Token())
	wall.step(-time.Hour)
	b.renewed(again, 1)
	f.SetRule(storefault.Partitioned)
	wall.step(-time.Hour) // the last renewal has read the wall clock again
	require.ErrorIs(t, b.ended(again), lock.ErrExpired, "the monotonic clock must still expire the lease")
}

func lockHealthCheckFails(b *lockBench) {
	t := b.t
	errDiskFull := errors.New("disk is full")
	var mu sync.Mutex
	var healthErr error
	set := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		healthErr = err
	}
	l, f := b.node(shortTTL, func(cfg *lock.LockerConfig) {
		cfg.HealthCheck = func(context.Context) error {
			mu.Lock()
			defer mu.Unlock()
			return healthErr
		}
	})
	lease := b.acquire(l, "a")
	set(errDiskFull)
	renewals := f.Count(storefault.Renew)
	cause := b.ended(lease)
	require.ErrorIs(t, cause, lock.ErrUnhealthy)
	require.ErrorIs(t, cause, errDiskFull)
	require.LessOrEqual(t, f.Count(storefault.Renew), renewals+1, "at most one renewal may have been in flight")
	require.NoError(t, lease.Release(b.ctx))
	_, err := l.TryAcquire(b.ctx, b.key, nil)
	require.ErrorIs(t, err, lock.ErrUnhealthy)
	set(nil)
	b.acquire(l, "a")
}

func lockCarriesATransaction(b *lockBench) {
	t := b.t
	a, _ := b.node(longTTL)
	other, _ := b.node(longTTL)
	record := b.key + "-record"
	with := func(rev dcs.Revision, value string) dcs.Txn {
		return dcs.Txn{If: []dcs.Guard{dcs.At(record, rev)}, Then: []dcs.Op{{Key: record, Value: []byte(value)}}}
	}
	rev, err := dcs.Put(b.ctx, b.admin, record, []byte("0"))
	require.NoError(t, err)
	_, err = a.TryAcquireWith(b.ctx, b.key, nil, with(0, "1"))
	require.ErrorIs(t, err, dcs.ErrConflict)
	require.NotErrorIs(t, err, lock.ErrHeld)
	_, exists := b.read(b.key)
	require.False(t, exists)

	lease, err := a.TryAcquireWith(b.ctx, b.key, nil, with(rev, "2"))
	require.NoError(t, err)
	b.requireStored(lease)
	kv, _ := b.read(record)
	require.Equal(t, "2", string(kv.Value))
	_, err = other.TryAcquireWith(b.ctx, b.key, nil, with(kv.Revision, "3"))
	require.ErrorIs(t, err, lock.ErrHeld)
	kv, _ = b.read(record)
	require.Equal(t, "2", string(kv.Value))
}

// lockAdopt adopts the lock of a dead process whose session has not expired yet.
func lockAdopt(b *lockBench) {
	t := b.t
	former, f := b.node(noRenewal)
	old := b.acquire(former, "a")
	f.SetRule(storefault.Partitioned)
	again, _ := b.node(longTTL)
	_, err := again.Adopt(b.ctx, b.key, 0, []byte("a"), dcs.Txn{})
	require.ErrorIs(t, err, dcs.ErrInvalid, "a token is required")
	for err = dcs.ErrUnavailable; errors.Is(err, dcs.ErrUnavailable) && b.ctx.Err() == nil; { // a busy store may time out
		_, err = again.Adopt(b.ctx, b.key, old.Token()+1, []byte("a"), dcs.Txn{})
	}
	require.ErrorIs(t, err, lock.ErrLockLost, "a different token identifies a different lock")
	record := dcs.Txn{If: []dcs.Guard{dcs.At(b.key+"-record", 0)}, Then: []dcs.Op{{Key: b.key + "-record", Value: []byte("1")}}}
	lease, err := again.Adopt(b.ctx, b.key, old.Token(), []byte("a"), record)
	require.NoError(t, err)
	require.GreaterOrEqual(t, lease.Token(), old.Token())
	b.requireStored(lease)
	kv, _ := b.read(b.key + "-record")
	require.Equal(t, "1", string(kv.Value))

	require.NoError(t, f.Session().Close(b.ctx), "closing the old session")
	b.renewed(lease, 1)
	b.requireStored(lease)
	require.NoError(t, b.write(lease))
	f.SetRule(nil)
	require.NoError(t, old.Release(b.ctx), "late release by the previous holder")
	b.requireStored(lease)
	require.NoError(t, lease.Release(b.ctx))
	_, exists := b.read(b.key)
	require.False(t, exists)
	_, err = again.Adopt(b.ctx, b.key, lease.Token(), nil, dcs.Txn{})
	require.ErrorIs(t, err, lock.ErrLockLost)
}

// lockCancelDuringAcquire cancels the context while the acquisition is in flight.
func lockCancelDuringAcquire(b *lockBench) {
	t := b.t
	a, f := b.node(longTTL)
	other, _ := b.node(longTTL)
	ctx, cancel := context.WithCancel(b.ctx)
	f.SetRule(func(c storefault.Call) storefault.Fault {
		if c.Takes(b.key) {
			cancel()
			return storefault.Fault{Request: 300 * time.Millisecond}
		}
		return storefault.Fault{}
	})
	_, err := a.TryAcquire(ctx, b.key, []byte("a"))
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	f.SetRule(nil)
	b.until("the request has been applied", func() bool { return f.Answered() >= 2 })
	b.acquire(other, "b")
}

func lockCloseReleasesAll(b *lockBench) {
	t := b.t
	l, f := b.node(longTTL)
	plain, err := l.Acquire(b.ctx, b.key+"-plain", nil)
	require.NoError(t, err)
	returned := make(chan error, 1)
	begun := make(chan struct{})
	finish, finishWork := context.WithCancel(b.ctx)
	defer finishWork()
	go func() {
		returned <- l.Hold(b.ctx, b.key, nil, func(ctx context.Context, ls *lock.Lease) error {
			close(begun)
			<-ctx.Done()
			<-finish.Done()
			return errors.Join(context.Cause(ctx), ls.Check(), plain.Check())
		})
	}()
	<-begun
	closed := make(chan error, 1)
	go func() { closed <- l.Close(b.ctx) }()
	renewals := f.Count(storefault.Renew)
	b.until("the session is renewed while the work is running", func() bool { return f.Count(storefault.Renew) > renewals })
	finishWork()
	require.EqualError(t, <-returned, lock.ErrClosed.Error(), "both leases must be valid until the work returns")
	require.NoError(t, <-closed)
	require.ErrorIs(t, plain.Check(), lock.ErrReleased)
	for _, key := range []string{b.key, plain.Key()} {
		_, exists := b.read(key)
		require.False(t, exists)
	}
	_, err = l.TryAcquire(b.ctx, b.key, nil)
	require.ErrorIs(t, err, lock.ErrClosed)
	_, err = l.Acquire(b.ctx, b.key, nil)
	require.ErrorIs(t, err, lock.ErrClosed)
	require.NoError(t, l.Close(b.ctx), "idempotent")
}

// lockCalls lists the Locker methods that take a key and a value.
var lockCalls = map[string]func(ctx context.Context, l *lock.Locker, key string, value []byte) error{
	"TryAcquire": func(ctx context.Context, l *lock.Locker, key string, value []byte) error {
		_, err := l.TryAcquire(ctx, key, value)
		return err
	},
	"Acquire": func(ctx context.Context, l *lock.Locker, key string, value []byte) error {
		_, err := l.Acquire(ctx, key, value)
		return err
	},
	"Hold": func(ctx context.Context, l *lock.Locker, key string, value []byte) error {
		return l.Hold(ctx, key, value, func(context.Context, *lock.Lease) error { return errors.New("the work must not start") })
	},
}

func lockBadInput(b *lockBench) {
	t := b.t
	l, _ := b.node(longTTL)
	for key, want := range map[string]string{
		"":               `key "" does not start with a slash`,
		"leader":         `key "leader" does not start with a slash`,
		"/":              `key "/" ends with a slash`,
		"/a//b":          `key "/a//b" has an empty segment`,
		"/a/../b":        `key "/a/../b" has a segment ".."`,
		"/a\x00":         `key "/a\x00" has an unprintable character at byte 2`,
		"/\xff":          `key "/\xff" is not valid UTF-8`,
		longKey("/long"): "of 1025 bytes is longer than 1024",
	} {
		for name, call := range lockCalls {
			err := call(b.ctx, l, key, nil)
			require.ErrorIs(t, err, dcs.ErrInvalid, name)
			require.ErrorContains(t, err, want, name)
		}
		_, err := l.Holder(b.ctx, key)
		require.ErrorIs(t, err, dcs.ErrInvalid)
		_, err = l.Adopt(b.ctx, key, 1, nil, dcs.Txn{})
		require.ErrorIs(t, err, dcs.ErrInvalid)
	}
	for name, call := range lockCalls {
		err := call(b.ctx, l, b.key, make([]byte, 8<<20))
		require.ErrorIs(t, err, dcs.ErrInvalid, name)
		require.NotErrorIs(t, err, dcs.ErrAmbiguous, name)
		require.ErrorContains(t, err, b.key, name)
	}
	for _, cfg := range []lock.LockerConfig{{TTL: -time.Second}, {TTL: time.Second, Margin: time.Second}, {RenewEvery: time.Hour}, {MaxDrift: 1}, {MaxDrift: -1}} {
		cfg.Store = b.admin
		_, err := lock.NewLocker(cfg)
		require.ErrorIs(t, err, dcs.ErrInvalid)
	}
	b.acquire(l, "a") // the Locker is still usable
}

func longKey(begin string) string {
	return begin + strings.Repeat("k", 1025-len(begin))
}

// lockStoreClosed closes the store while a Locker is using it.
func lockStoreClosed(b *lockBench) {
	t := b.t
	store := b.open()
	cfg := shortTTL
	cfg.Store = store
	l, err := lock.NewLocker(cfg)
	require.NoError(t, err)
	lease := b.acquire(l, "a")
	other, _ := b.node(longTTL)
	waiting := make(chan error, 1)
	go func() {
		_, err := l.Acquire(b.ctx, b.key+"-2", nil)
		if err == nil {
			_, err = l.Acquire(b.ctx, b.key+"-2", nil) // waits for its own lock
		}
		waiting <- err
	}()
	require.NoError(t, store.Close())
	require.ErrorIs(t, <-waiting, dcs.ErrClosed)
	for name, call := range lockCalls {
		err := call(b.ctx, l, b.key+"-3", nil)
		require.ErrorIs(t, err, dcs.ErrClosed, name)
	}
	require.ErrorIs(t, b.ended(lease), lock.ErrExpired)
	require.Error(t, lease.Release(b.ctx), "the lock can only expire now")
	_ = l.Close(b.ctx) // must return, possibly with the same error
	b.acquire(other, "b")
}
