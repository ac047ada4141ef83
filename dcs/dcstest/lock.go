package dcstest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
)

var lockCases = []suiteCase{
	{
		name:    "OneHolder",
		meaning: "two nodes hold the lock at once, or a later holder has a lower fencing token.",
		run:     oneHolder,
	},
	{
		name:    "HolderPartitioned",
		meaning: "a partitioned primary keeps running alongside its successor, or is never replaced.",
		needs:   []capability{canPartition},
		run: func(t *testing.T, e *env) {
			holderIsCutOff(t, e, func(t *testing.T, client string) func() { return e.partition(t, client) })
		},
	},
	{
		name:    "HolderHalfOpen",
		meaning: "a primary whose renewals arrive but get no reply keeps running alongside its successor.",
		needs:   []capability{canDrop},
		run: func(t *testing.T, e *env) {
			holderIsCutOff(t, e, func(t *testing.T, client string) func() {
				t.Helper()
				_, heal := e.dropReplies(t, client)
				return heal
			})
		},
	},
	{
		name:    "ContenderPartitioned",
		meaning: "the primary loses its lock because a replica is partitioned.",
		needs:   []capability{canPartition},
		run:     contenderPartitioned,
	},
	{
		name:    "AllPartitioned",
		meaning: "after a full network outage, two nodes hold the lock or no node can acquire it.",
		needs:   []capability{canPartition},
		run: func(t *testing.T, e *env) {
			nobodyCanRenew(t, e, func(t *testing.T) func() {
				t.Helper()
				a, b := e.partition(t, "a"), e.partition(t, "b")
				return func() { a(); b() }
			})
		},
	},
	{
		name:    "StorePaused",
		meaning: "after the store was paused, two nodes hold the lock or no node can acquire it.",
		needs:   []capability{canPause},
		run: func(t *testing.T, e *env) {
			nobodyCanRenew(t, e, e.pause)
		},
	},
	{
		name:    "LeaderOfTheStoreKilled",
		meaning: "after a store failover, two nodes hold the lock or no node can acquire it.",
		needs:   []capability{canKill},
		run:     func(t *testing.T, e *env) { serverKilled(t, e, true) },
	},
	{
		name:    "FollowerOfTheStoreKilled",
		meaning: "after one store server crashes, two nodes hold the lock or no node can acquire it.",
		needs:   []capability{canKillOther},
		run:     func(t *testing.T, e *env) { serverKilled(t, e, false) },
	},
	{
		name:    "SessionExpiredByOperator",
		meaning: "a primary does not notice that its session was ended.",
		needs:   []capability{canExpire},
		run: func(t *testing.T, e *env) {
			lockIsRevoked(t, e, func(_ dcs.Store, kv dcs.KV) error { return as[SessionExpirer](e).Expire(e.ctx, kv.Session) })
		},
	},
	{
		name:    "KeyDeletedByOperator",
		meaning: "a primary does not notice that its lock was deleted, because its session is still alive.",
		run: func(t *testing.T, e *env) {
			lockIsRevoked(t, e, func(s dcs.Store, kv dcs.KV) error {
				_, err := s.Commit(e.ctx, dcs.Txn{
					If:   []dcs.Guard{dcs.Held(kv.Key, kv.Created)},
					Then: []dcs.Op{{Key: kv.Key, Delete: true}},
				})
				return err
			})
		},
	},
}

// lockContest runs several contenders for one lock.
type lockContest struct {
	e     *env
	admin dcs.Store
	terms *termLog
	end   context.CancelFunc
	ended sync.WaitGroup

	mu    sync.Mutex
	yield context.CancelFunc // stops the work of the most recent term
	errs  []error
}

// lockName identifies the lock in the contest's termLog.
const lockName = "the lock"

// compete starts a contest between the named contenders.
func (e *env) compete(t *testing.T, names ...string) *lockContest {
	t.Helper()
	c := &lockContest{e: e, admin: e.client(t, "admin"), terms: newTermLog(e.clk)}
	ctx, cancel := context.WithCancel(e.ctx)
	c.end = cancel
	for _, name := range names {
		s, clk := e.clientWithClock(t, name)
		c.ended.Go(func() {
			err := e.lock(ctx, Contender{
				Name: name, Store: s, Clock: clk,
				Key: e.key("lock"), TTL: e.traits.clamp(minLockTTL),
				Work: func(ctx context.Context, token dcs.Revision) error { return c.hold(ctx, name, token) },
			})
			c.mu.Lock()
			defer c.mu.Unlock()
			if err != nil {
				c.errs = append(c.errs, fmt.Errorf("contender %s: %w", name, err))
			}
		})
	}
	t.Cleanup(func() {
		cancel()
		c.ended.Wait()
	})
	return c
}

// hold is the work under the lock. It runs until ctx is done or the contest calls yield.
func (c *lockContest) hold(ctx context.Context, name string, token dcs.Revision) error {
	ctx, yield := context.WithCancel(ctx)
	defer yield()
	c.mu.Lock()
	c.yield = yield // set before the term becomes visible to the test
	c.mu.Unlock()
	term := c.terms.Begin(lockName, name, token)
	defer term.End()
	<-ctx.Done()
	return nil
}

// await waits for a lock holder whose fencing token is greater than the given one.
func (c *lockContest) await(t *testing.T, after dcs.Revision) heldTerm {
	t.Helper()
	var found heldTerm
	c.e.until(t, "wait for the next lock holder", func(context.Context) error {
		c.mu.Lock()
		failed := errors.Join(c.errs...)
		c.mu.Unlock()
		require.NoError(t, failed, "a contender failed")
		for _, term := range c.terms.All(lockName) {
			if term.Token > after && term.Until.IsZero() {
				found = term
				return nil
			}
		}
		return errors.New("the lock is not held")
	})
	return found
}

// awaitEnd waits until the term with the given token has ended.
func (c *lockContest) awaitEnd(t *testing.T, token dcs.Revision) {
	t.Helper()
	c.e.until(t, "wait for the holder to stop", func(context.Context) error {
		for _, term := range c.terms.All(lockName) {
			if term.Token == token && term.Until.IsZero() {
				return fmt.Errorf("%s is still working under token %d", term.Holder, token)
			}
		}
		return nil
	})
}

// stop stops all contenders.
func (c *lockContest) stop(t *testing.T) {
	t.Helper()
	c.end()
	c.e.returns(t, "the contest", c.ended.Wait)
	for _, err := range c.errs {
		require.NoError(t, err)
	}
}

// fenced asserts that a former holder's writes are rejected.
func (c *lockContest) fenced(t *testing.T, former dcs.Revision) {
	t.Helper()
	_, err := c.admin.Commit(c.e.ctx, dcs.Txn{
		If:   []dcs.Guard{dcs.Held(c.e.key("lock"), former)},
		Then: []dcs.Op{{Key: c.e.key("protected"), Value: []byte("late")}},
	})
	require.ErrorIs(t, err, dcs.ErrConflict)
}

func oneHolder(t *testing.T, e *env) {
	c := e.compete(t, "a", "b", "c")
	var last dcs.Revision
	for range 6 {
		term := c.await(t, last)
		if last != 0 {
			c.fenced(t, last)
		}
		last = term.Token
		c.mu.Lock()
		c.yield()
		c.mu.Unlock()
		c.awaitEnd(t, last)
	}
	c.stop(t)
	c.terms.Verify(t)
	e.absent(t, c.admin, "lock")
}

// holderIsCutOff cuts off each holder in turn until the other contender takes over.
func holderIsCutOff(t *testing.T, e *env, cut func(t *testing.T, client string) (heal func())) {
	c := e.compete(t, "a", "b")
	former := c.await(t, 0)
	for range 2 {
		heal := cut(t, former.Holder)
		next := c.await(t, former.Token)
		require.NotEqual(t, former.Holder, next.Holder)
		c.fenced(t, former.Token)
		// A former holder that is still working would stop as soon as it reached the store. In virtual
		// time, that could be the instant at which its successor began, which is not an overlap.
		e.sleep(t, 10*time.Millisecond)
		heal()
		former = next
	}
	c.stop(t)
	c.terms.Verify(t)
}

func contenderPartitioned(t *testing.T, e *env) {
	c := e.compete(t, "a", "b")
	// Let both contenders reach the store. The holder cannot depend on one that it has never seen.
	e.sleep(t, 100*time.Millisecond)
	holder := c.await(t, 0)
	other := map[string]string{"a": "b", "b": "a"}[holder.Holder]
	heal := e.partition(t, other)
	// A stalled host can also make the holder lose its lock.
	const tolerable = 500 * time.Millisecond
	// A lock that checks its peers once per TTL needs two checks to notice the partition. The case
	// watches for longer, so that it does not end at the same instant as the second check.
	watched := e.traits.clamp(minLockTTL) * 9 / 4
	slowest := time.Duration(0)
	for began := e.clk.Now(); e.clk.Since(began) < watched; {
		asked := e.clk.Now()
		e.awaitGet(t, c.admin, "lock")
		e.sleep(t, tolerable/10)
		slowest = max(slowest, e.clk.Since(asked))
	}
	heal()
	if slowest < tolerable {
		require.Equal(t, holder, c.await(t, 0), "the holder must be unaffected")
	} else {
		t.Logf("NOT TESTED whether the holder kept the lock: this host stalled for %s", slowest)
	}
	c.stop(t)
	c.terms.Verify(t)
}

// nobodyCanRenew keeps a fault that blocks all renewals in place until the lock holder has stopped
// and its session has most likely expired.
func nobodyCanRenew(t *testing.T, e *env, begin func(t *testing.T) (end func())) {
	c := e.compete(t, "a", "b")
	former := c.await(t, 0)
	end := begin(t)
	c.awaitEnd(t, former.Token)
	e.sleep(t, e.traits.clamp(minLockTTL))
	end()
	next := c.await(t, former.Token)
	e.until(t, "use the store again", func(ctx context.Context) error {
		_, err := c.admin.Get(ctx, e.key("lock"))
		return err
	})
	c.fenced(t, former.Token)
	require.Greater(t, next.Token, former.Token)
	c.stop(t)
	c.terms.Verify(t)
}

// serverKilled verifies that there is exactly one lock holder after a server crash. The holder may
// or may not have changed.
func serverKilled(t *testing.T, e *env, leader bool) {
	c := e.compete(t, "a", "b")
	former := c.await(t, 0)
	e.kill(t, leader)
	e.sleep(t, 2*e.traits.clamp(minLockTTL))
	present := c.await(t, 0)
	require.GreaterOrEqual(t, present.Token, former.Token)
	if present.Token > former.Token {
		c.fenced(t, former.Token)
	}
	c.stop(t)
	c.terms.Verify(t)
}

// lockIsRevoked forcibly takes the lock from its holder, which lease deadlines cannot protect
// against. Two holders may then overlap until the former holder notices, so the case verifies only
// that the former holder stops and that its writes are rejected.
func lockIsRevoked(t *testing.T, e *env, take func(s dcs.Store, kv dcs.KV) error) {
	c := e.compete(t, "a", "b")
	former := c.await(t, 0)
	err := take(c.admin, e.get(t, c.admin, "lock"))
	for errors.Is(err, dcs.ErrConflict) { // the lock changed hands in the meantime, which can happen on a busy host
		former = c.await(t, former.Token)
		err = take(c.admin, e.get(t, c.admin, "lock"))
	}
	require.NoError(t, err)
	next := c.await(t, former.Token)
	c.fenced(t, former.Token)
	c.awaitEnd(t, former.Token)
	require.Greater(t, next.Token, former.Token)
	c.stop(t)
}
