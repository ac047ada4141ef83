package dcstest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
)

var faultCases = []suiteCase{
	{
		name:    "PartitionedReadFails",
		meaning: "a partitioned node mistakes a timeout for an empty store with no leader, members or records.",
		needs:   []capability{canPartition},
		run:     partitionedReadFails,
	},
	{
		name:    "PartitionedWriteOutcome",
		meaning: "a node acts on a report that a write definitely failed, but the write is applied later.",
		needs:   []capability{canPartition},
		run: func(t *testing.T, e *env) {
			unansweredWriteOutcomes(t, e, func(t *testing.T) func() { return e.partition(t, "a") })
		},
	},
	{
		name:    "PartitionedRenewalIsUnknown",
		meaning: "a briefly partitioned node releases all its locks, or believes that it has renewed them.",
		needs:   []capability{canPartition},
		run:     partitionedRenewalIsUnknown,
	},
	{
		name:    "PartitionedSessionExpires",
		meaning: "the locks of a partitioned node never expire or expire early, or the node still relies on them afterwards.",
		needs:   []capability{canPartition},
		run:     partitionedSessionExpires,
	},
	{
		name:    "PartitionHonorsContext",
		meaning: "a call outlives its context during a partition, so the node cannot stop PostgreSQL in time.",
		needs:   []capability{canPartition},
		run: func(t *testing.T, e *env) {
			callsHonorContext(t, e, func(t *testing.T) func() { return e.partition(t, "a") })
		},
	},
	{
		name:    "PartitionAffectsOneClient",
		meaning: "one partitioned node blocks the others.",
		needs:   []capability{canPartition},
		run:     partitionAffectsOneClient,
	},
	{
		name:    "CloseDuringPartition",
		meaning: "a partitioned node cannot shut down.",
		needs:   []capability{canPartition},
		run:     closeDuringPartition,
	},
	{
		name:    "WatchSurvivesPartition",
		meaning: "after a partition, a node misses later changes or receives stale ones.",
		needs:   []capability{canPartition},
		run:     watchSurvivesPartition,
	},
	{
		name:    "LostWriteReplyIsUnknown",
		meaning: "an applied write is reported as failed or as a conflict with itself, so two nodes act on contradictory assumptions.",
		needs:   []capability{canDrop},
		run:     lostWriteReplyIsUnknown,
	},
	{
		name:    "LostRenewalReplyIsUnknown",
		meaning: "a renewal is retried silently, so it takes longer than the caller expects or hides a lost session.",
		needs:   []capability{canDrop},
		run:     lostRenewalReplyIsUnknown,
	},
	{
		name:    "LostNewSessionReplyIsUnknown",
		meaning: "orphaned sessions accumulate, or a node is given a session that was never confirmed.",
		needs:   []capability{canDrop},
		run:     lostNewSessionReplyIsUnknown,
	},
	{
		name:    "LostCloseReplyIsUnknown",
		meaning: "a node wrongly believes that its locks are released, or cannot retry the release.",
		needs:   []capability{canDrop},
		run:     lostCloseReplyIsUnknown,
	},
	{
		name:    "PausedStoreHonorsContext",
		meaning: "a call outlives its context while the store is paused, so the node cannot stop PostgreSQL in time.",
		needs:   []capability{canPause},
		run: func(t *testing.T, e *env) {
			callsHonorContext(t, e, e.pause)
		},
	},
	{
		name:    "PausedStoreWriteOutcome",
		meaning: "a node acts on a report that a write definitely failed, but the write is applied when the store resumes.",
		needs:   []capability{canPause},
		run: func(t *testing.T, e *env) {
			unansweredWriteOutcomes(t, e, e.pause)
		},
	},
	{
		name:    "SessionIsConsistentAfterPause",
		meaning: "after the store was paused, a node relies on a lock that no longer exists.",
		needs:   []capability{canPause},
		run:     sessionIsConsistentAfterPause,
	},
	{
		name:    "AcknowledgedWritesSurviveLeaderCrash",
		meaning: "a store failover loses an acknowledged write, or applies a rejected one.",
		needs:   []capability{canKill},
		run:     func(t *testing.T, e *env) { acknowledgedWritesSurvive(t, e, true) },
	},
	{
		name:    "SessionsSurviveLeaderCrash",
		meaning: "every store failover makes all nodes lose their locks.",
		needs:   []capability{canKill},
		run:     func(t *testing.T, e *env) { sessionsSurvive(t, e, true) },
	},
	{
		name:    "NoEarlyExpiryAfterLeaderCrash",
		meaning: "a store failover expires a lock while its holder still relies on it, which results in two primaries.",
		needs:   []capability{canKill},
		run:     noEarlyExpiryAfterLeaderCrash,
	},
	{
		name:    "WatchSurvivesLeaderCrash",
		meaning: "after a store failover, nodes miss changes or receive stale ones.",
		needs:   []capability{canKill},
		run:     func(t *testing.T, e *env) { watchSurvivesCrash(t, e, true) },
	},
	{
		name:    "AcknowledgedWritesSurviveFollowerCrash",
		meaning: "an acknowledged write is lost when one store server crashes.",
		needs:   []capability{canKillOther},
		run:     func(t *testing.T, e *env) { acknowledgedWritesSurvive(t, e, false) },
	},
	{
		name:    "SessionsSurviveFollowerCrash",
		meaning: "nodes lose their locks when one store server crashes.",
		needs:   []capability{canKillOther},
		run:     func(t *testing.T, e *env) { sessionsSurvive(t, e, false) },
	},
	{
		name:    "WatchSurvivesFollowerCrash",
		meaning: "a node misses all changes after the server that it is connected to crashes.",
		needs:   []capability{canKillOther},
		run:     func(t *testing.T, e *env) { watchSurvivesCrash(t, e, false) },
	},
	{
		name:    "ExpiredSessionIsLost",
		meaning: "a node does not notice that an operator or the store has ended its session.",
		needs:   []capability{canExpire},
		run:     expiredSessionIsLost,
	},
	{
		name:    "WatchSurvivesCompaction",
		meaning: "nodes miss changes after a compaction.",
		needs:   []capability{canCompact},
		run:     watchSurvivesCompaction,
	},
	{
		name:    "WatchSurvivesCompactionWhileCutOff",
		meaning: "a node that was partitioned for longer than the store retains history misses all later changes.",
		needs:   []capability{canCompact, canPartition},
		run:     watchSurvivesCompactionWhileCutOff,
	},
	{
		name:    "GuardsSurviveCompaction",
		meaning: "after a compaction, a node cannot update a key that it read earlier, or fencing stops working.",
		needs:   []capability{canCompact},
		run:     guardsSurviveCompaction,
	},
}

// requireReadFailure asserts that a read failed without implying anything about the key.
func requireReadFailure(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	require.NotErrorIs(t, err, dcs.ErrNotFound)
	require.NotErrorIs(t, err, dcs.ErrInvalid)
	require.NotErrorIs(t, err, dcs.ErrClosed)
}

// requireUnknownRenewal asserts that a renewal failed without reporting the session as lost.
func requireUnknownRenewal(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	require.NotErrorIs(t, err, dcs.ErrSessionLost)
	require.NotErrorIs(t, err, dcs.ErrInvalid)
	require.NotErrorIs(t, err, dcs.ErrClosed)
}

func partitionedReadFails(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	e.put(t, b, "k", "1")
	e.get(t, a, "k")
	heal := e.partition(t, "a")
	for _, name := range []string{"k", "none"} {
		_, err := a.Get(e.briefly(t), e.key(name))
		requireReadFailure(t, err)
	}
	_, err := a.List(e.briefly(t), e.base)
	requireReadFailure(t, err)
	_, err = a.Commit(e.briefly(t), dcs.Txn{If: []dcs.Guard{dcs.At(e.key("none"), 0)}})
	require.Error(t, err, "a guard-only transaction must fail like a read")
	require.NotErrorIs(t, err, dcs.ErrConflict)
	heal()
	kv, exists := e.awaitGet(t, a, "k")
	require.True(t, exists)
	require.Equal(t, "1", string(kv.Value))
}

// unansweredWriteOutcomes sends writes while no server responds, and then verifies that none of
// those reported as definitely failed was applied.
func unansweredWriteOutcomes(t *testing.T, e *env, startOutage func(t *testing.T) (end func())) {
	a, b := e.client(t, "a"), e.client(t, "b")
	swapped := e.put(t, a, "swapped", "before")
	var attempts ledger
	end := startOutage(t)
	for i := range 3 {
		name := fmt.Sprintf("created%d", i)
		_, err := dcs.Create(e.briefly(t), a, e.key(name), nil, "")
		require.Error(t, err)
		attempts.add("a", attempt{name: name, err: err})
	}
	_, swapErr := dcs.CompareAndSwap(e.briefly(t), a, e.key("swapped"), swapped, []byte("after"), "")
	require.Error(t, swapErr)
	end()

	// If a write that is still in flight arrives at all, it arrives before this client's next write
	// or shortly afterward.
	e.until(t, "write after the outage", func(ctx context.Context) error {
		_, err := dcs.Put(ctx, a, e.key("last"), nil)
		return err
	})
	e.sleep(t, grace)
	attempts.verify(t, e, b)
	if kv := e.get(t, b, "swapped"); dcs.SurelyNotDone(swapErr) {
		require.Equal(t, "before", string(kv.Value), "applied although reported as failed: %v", swapErr)
	} else {
		require.ErrorIs(t, swapErr, dcs.ErrAmbiguous)
		require.Contains(t, []string{"before", "after"}, string(kv.Value))
	}

	settled, err := guarded.Settle(e.ctx, a, e.key("swapped"))
	require.NoError(t, err)
	e.sleep(t, grace/4)
	require.Equal(t, settled, e.get(t, b, "swapped"), "a settled key must not change")
}

func partitionedRenewalIsUnknown(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, a, e.longTTL())
	token := e.create(t, a, "k", session.ID())
	heal := e.partition(t, "a")
	for range 2 {
		requireUnknownRenewal(t, session.Renew(e.briefly(t)))
	}
	heal()
	e.until(t, "renew", session.Renew)
	require.Equal(t, token, e.get(t, b, "k").Created)
}

func partitionedSessionExpires(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session, sent := e.shortSession(t, a, "k")
	heal := e.partition(t, "a")
	updates := b.Watch(e.ctx, e.base)
	e.await(t, updates, func(kvs []dcs.KV) bool { return len(kvs) == 0 })
	require.GreaterOrEqual(t, e.clk.Since(sent), session.TTL(), "the key expired early")
	require.LessOrEqual(t, e.clk.Since(sent), session.TTL()+e.traits.Linger, "the key expired late")
	next := e.create(t, b, "k", "")
	require.Error(t, session.Renew(e.briefly(t)))
	heal()
	e.until(t, "detect the lost session", func(ctx context.Context) error {
		err := session.Renew(ctx)
		require.Error(t, err, "an expired session must not be renewable")
		if errors.Is(err, dcs.ErrSessionLost) {
			return nil
		}
		return err
	})
	_, err := dcs.Create(e.ctx, a, e.key("bound"), nil, session.ID())
	require.ErrorIs(t, err, dcs.ErrSessionLost)
	require.Equal(t, next, e.get(t, a, "k").Created)
}

// callsHonorContext makes each kind of call while no server responds, and verifies that it returns
// when its context is done.
func callsHonorContext(t *testing.T, e *env, startOutage func(t *testing.T) (end func())) {
	s := e.client(t, "a")
	renewed, closed := e.session(t, s, e.longTTL()), e.session(t, s, e.longTTL())
	e.put(t, s, "k", "")
	watching, stopWatching := context.WithCancel(e.ctx)
	defer stopWatching()
	before := s.Watch(watching, e.base)
	e.next(t, before)
	end := startOutage(t)
	calls := map[string]func(context.Context) error{
		"Get": func(ctx context.Context) error {
			_, err := s.Get(ctx, e.key("k"))
			return err
		},
		"List": func(ctx context.Context) error {
			_, err := s.List(ctx, e.base)
			return err
		},
		"Commit": func(ctx context.Context) error {
			_, err := dcs.Put(ctx, s, e.key("k"), nil)
			return err
		},
		"NewSession": func(ctx context.Context) error {
			_, err := s.NewSession(ctx, e.longTTL())
			return err
		},
		"Renew": renewed.Renew,
		"Close": closed.Close,
	}
	var ended sync.WaitGroup
	errs := make(map[string]error, len(calls))
	var mu sync.Mutex
	for name, call := range calls {
		for _, how := range []string{"deadline", "cancel"} {
			ctx := e.briefly(t)
			if how == "cancel" {
				var cancel context.CancelFunc
				ctx, cancel = context.WithCancel(e.ctx)
				e.clk.AfterFunc(brief, cancel)
			}
			ended.Go(func() {
				err := call(ctx)
				mu.Lock()
				defer mu.Unlock()
				errs[name+" by "+how] = err
			})
		}
	}
	e.returns(t, "a call", ended.Wait)
	for name, err := range errs {
		require.Error(t, err, name)
	}
	during := s.Watch(watching, e.base)
	stopWatching()
	e.awaitClosed(t, before)
	e.awaitClosed(t, during)
	end()
	e.until(t, "use the store again", func(ctx context.Context) error {
		_, err := s.Get(ctx, e.key("k"))
		return err
	})
}

func partitionAffectsOneClient(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, b, e.longTTL())
	e.put(t, a, "k", "1")
	updates := b.Watch(e.ctx, e.base)
	e.next(t, updates)
	e.partition(t, "a")
	var calls sync.WaitGroup
	for range 4 {
		calls.Go(func() { _, _ = dcs.Put(e.briefly(t), a, e.key("lost"), nil) })
	}
	e.sleep(t, brief/3) // give the calls time to start
	for i := range 20 {
		e.put(t, b, "k", strconv.Itoa(i))
		require.NoError(t, session.Renew(e.ctx))
	}
	e.await(t, updates, func(kvs []dcs.KV) bool { return string(kvs[0].Value) == "19" })
	e.returns(t, "a call of the partitioned client", calls.Wait)
}

func closeDuringPartition(t *testing.T, e *env) {
	s, _ := e.cluster.Client(t, e.who("a"))
	session, err := s.NewSession(e.ctx, e.longTTL())
	require.NoError(t, err)
	e.create(t, s, "k", session.ID())
	updates := s.Watch(e.ctx, e.base)
	e.next(t, updates)
	heal := e.partition(t, "a")
	failed := make(chan error, 1)
	e.background.Go(func() {
		_, err := s.Get(e.ctx, e.key("k"))
		failed <- err
	})
	e.sleep(t, brief) // give the call time to start
	e.returns(t, "Close", func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	e.returns(t, "the call in progress", func() {
		if err := <-failed; !errors.Is(err, dcs.ErrClosed) {
			t.Errorf("the call in progress returned %v, want ErrClosed", err)
		}
	})
	e.awaitClosed(t, updates)
	heal()
	require.Equal(t, session.ID(), e.get(t, e.client(t, "b"), "k").Session, "closing the store must not end the session")
}

// follow reads a watch in the background until it delivers the key "last". It asserts that the
// counter in the key "k" never decreases.
func (e *env) follow(t *testing.T, updates <-chan dcs.Update) (caughtUp func()) {
	t.Helper()
	result := make(chan error, 1)
	e.background.Go(func() {
		seen := -1
		for u := range updates {
			if u.Err != nil {
				continue
			}
			names := e.keys(u.KVs)
			if i := slices.Index(names, "k"); i >= 0 {
				value, err := strconv.Atoi(string(u.KVs[i].Value))
				if err != nil || value < seen {
					result <- fmt.Errorf("the watch went from %d to %s", seen, u.KVs[i].Value)
					return
				}
				seen = value
			}
			if slices.Contains(names, "last") {
				result <- nil
				return
			}
		}
		result <- errors.New("the watch was closed")
	})
	return func() {
		t.Helper()
		select {
		case err := <-result:
			require.NoError(t, err)
		case <-e.ctx.Done():
			require.NoError(t, context.Cause(e.ctx), "the watch never delivered the last write")
		}
	}
}

// count writes increasing numbers to the key "k". Each write is guarded by the previous revision,
// so a delayed write cannot be applied later.
func (e *env) count(t *testing.T, s dcs.Store, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		value := strconv.Itoa(i)
		e.until(t, "count", func(ctx context.Context) error {
			kv, err := s.Get(ctx, e.key("k"))
			if err != nil && !errors.Is(err, dcs.ErrNotFound) || string(kv.Value) == value {
				return err
			}
			_, err = dcs.CompareAndSwap(ctx, s, e.key("k"), kv.Revision, []byte(value), "")
			return err
		})
	}
}

func watchSurvivesPartition(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	e.count(t, b, 0, 1)
	updates := a.Watch(e.ctx, e.base)
	e.next(t, updates)
	caughtUp := e.follow(t, updates)
	e.count(t, b, 1, 5)
	heal := e.partition(t, "a")
	e.count(t, b, 5, 20)
	_, _ = a.Get(e.briefly(t), e.key("k"))
	heal()
	e.count(t, b, 20, 25)
	e.put(t, b, "last", "")
	caughtUp()
}

// lostReply makes a call, drops its reply, and returns the error that the call reports. If the call
// succeeds without that reply, the store must have resent the request.
func (e *env) lostReply(t *testing.T, call func(context.Context) error) error {
	t.Helper()
	dropped, heal := e.dropReplies(t, "a")
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	result := make(chan error, 1)
	e.background.Go(func() { result <- call(ctx) })
	select {
	case <-dropped:
	case <-e.ctx.Done():
		require.NoError(t, context.Cause(e.ctx), "waiting for the request to be applied")
	}
	heal()
	timer := e.clk.Timer(grace)
	defer timer.Stop()
	select {
	case err := <-result:
		return err
	case <-timer.C:
	}
	cancel()
	var err error
	e.returns(t, "the call", func() { err = <-result })
	return err
}

// reconnected waits until a client can reach the store again after a lost reply. Otherwise the next
// call might still be connecting, and would have no reply to lose.
func (e *env) reconnected(t *testing.T, s dcs.Store) {
	t.Helper()
	e.until(t, "reach the store again", func(ctx context.Context) error {
		_, err := s.List(ctx, e.base)
		return err
	})
}

func lostWriteReplyIsUnknown(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	swapped, deleted := e.put(t, a, "swapped", "before"), e.put(t, a, "deleted", "")

	err := e.lostReply(t, func(ctx context.Context) error {
		_, err := dcs.Create(ctx, a, e.key("created"), nil, "")
		return err
	})
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	e.get(t, b, "created")
	e.reconnected(t, a)

	err = e.lostReply(t, func(ctx context.Context) error {
		_, err := dcs.CompareAndSwap(ctx, a, e.key("swapped"), swapped, []byte("after"), "")
		return err
	})
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	require.Equal(t, "after", string(e.get(t, b, "swapped").Value))
	e.reconnected(t, a)

	err = e.lostReply(t, func(ctx context.Context) error {
		return guarded.Delete(ctx, a, e.key("deleted"), deleted)
	})
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	e.absent(t, b, "deleted")
}

func lostRenewalReplyIsUnknown(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, a, e.longTTL())
	e.create(t, a, "k", session.ID())
	requireUnknownRenewal(t, e.lostReply(t, session.Renew))
	e.until(t, "renew", session.Renew)
	require.Equal(t, session.ID(), e.get(t, b, "k").Session)
}

func lostNewSessionReplyIsUnknown(t *testing.T, e *env) {
	a := e.client(t, "a")
	e.put(t, a, "k", "") // establish the connection
	var lost dcs.Session
	err := e.lostReply(t, func(ctx context.Context) (err error) {
		lost, err = a.NewSession(ctx, e.ttl())
		return err
	})
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	require.Nil(t, lost)
	session := e.session(t, a, e.longTTL())
	require.NoError(t, session.Renew(e.ctx))
}

func lostCloseReplyIsUnknown(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, a, e.longTTL())
	e.create(t, a, "k", session.ID())
	require.ErrorIs(t, e.lostReply(t, session.Close), dcs.ErrAmbiguous)
	e.absent(t, b, "k")
	e.until(t, "close again", session.Close)
}

func sessionIsConsistentAfterPause(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session, _ := e.shortSession(t, a, "k")
	resume := e.pause(t)
	require.Error(t, session.Renew(e.briefly(t)))
	e.sleep(t, session.TTL())
	resume()
	var err error
	e.until(t, "renew or detect the lost session", func(ctx context.Context) error {
		err = session.Renew(ctx)
		if errors.Is(err, dcs.ErrSessionLost) {
			return nil
		}
		return err
	})
	if err == nil {
		// The session was renewed just now. If the host stalls for a large part of the TTL, the
		// result is inconclusive.
		sent := e.clk.Now()
		kv, exists := e.awaitGet(t, b, "k")
		if e.clk.Since(sent) < session.TTL()/2 {
			require.True(t, exists, "the session was renewed, but its key is gone")
			require.Equal(t, session.ID(), kv.Session)
		}
		return
	}
	e.until(t, "wait for the key to be deleted", func(ctx context.Context) error {
		_, err := b.Get(ctx, e.key("k"))
		if errors.Is(err, dcs.ErrNotFound) {
			return nil
		}
		return fmt.Errorf("the session was lost, but its key still exists: %w", err)
	})
	require.ErrorIs(t, session.Renew(e.ctx), dcs.ErrSessionLost, "a lost session must stay lost")
}

func acknowledgedWritesSurvive(t *testing.T, e *env, leader bool) {
	var (
		book    ledger
		writing sync.WaitGroup
		stop    = make(chan struct{})
	)
	writers := []string{"a", "b", "c"}
	for _, name := range writers {
		s := e.client(t, name)
		writing.Go(func() { book.write(e, s, name, stop) })
	}
	each := func(n int) {
		for _, name := range writers {
			from := book.acknowledged(name)
			e.until(t, "write as "+name, func(context.Context) error {
				if book.acknowledged(name) < from+n {
					return errors.New("too few writes were acknowledged")
				}
				return nil
			})
		}
	}
	each(5)
	e.kill(t, leader)
	each(10)
	close(stop)
	writing.Wait()
	book.verify(t, e, e.client(t, "reader"))
}

func sessionsSurvive(t *testing.T, e *env, leader bool) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, a, e.traits.clamp(caseTimeout))
	token := e.create(t, a, "k", session.ID())
	e.kill(t, leader)
	e.until(t, "renew", func(ctx context.Context) error {
		err := session.Renew(ctx)
		require.NotErrorIs(t, err, dcs.ErrSessionLost)
		return err
	})
	kv, exists := e.awaitGet(t, b, "k")
	require.True(t, exists)
	require.Equal(t, token, kv.Created)
	require.Equal(t, session.ID(), kv.Session)
	e.until(t, "close the session", session.Close)
	_, exists = e.awaitGet(t, b, "k")
	require.False(t, exists)
}

func noEarlyExpiryAfterLeaderCrash(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session, sent := e.boundSession(t, a, e.traits.clamp(4*e.ttl()), "k")
	updates := b.Watch(e.ctx, e.base)
	e.kill(t, true)
	e.await(t, updates, func(kvs []dcs.KV) bool { return len(kvs) == 0 })
	require.GreaterOrEqual(t, e.clk.Since(sent), session.TTL(), "the key expired early")
}

func watchSurvivesCrash(t *testing.T, e *env, leader bool) {
	writer := e.client(t, "writer")
	e.count(t, writer, 0, 1)
	var caughtUp []func()
	for i := range 3 { // several clients, so that some are likely connected to the killed server
		updates := e.client(t, fmt.Sprintf("reader%d", i)).Watch(e.ctx, e.base)
		e.next(t, updates)
		caughtUp = append(caughtUp, e.follow(t, updates))
	}
	e.count(t, writer, 1, 5)
	e.kill(t, leader)
	e.count(t, writer, 5, 20)
	e.until(t, "write the last key", func(ctx context.Context) error {
		_, err := dcs.Put(ctx, writer, e.key("last"), nil)
		return err
	})
	for _, reader := range caughtUp {
		reader()
	}
}

// expiryTTL is longer than a case normally takes, but much shorter than its timeout.
const expiryTTL = 30 * time.Second

func expiredSessionIsLost(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	// Some servers, such as ZooKeeper, drop requests for a session that has just ended. The client
	// then notices only after a fraction of the TTL.
	ttl := e.traits.clamp(expiryTTL)
	session, other := e.session(t, a, ttl), e.session(t, a, ttl)
	e.create(t, a, "k", session.ID())
	e.create(t, a, "other", other.ID())
	updates := b.Watch(e.ctx, e.base)
	require.Len(t, e.next(t, updates), 2)
	require.NoError(t, as[SessionExpirer](e).Expire(e.ctx, session.ID()))

	require.Equal(t, []string{"other"}, e.keys(e.await(t, updates, func(kvs []dcs.KV) bool { return len(kvs) == 1 })))
	e.absent(t, a, "k")
	_, err := dcs.Create(e.ctx, a, e.key("bound"), nil, session.ID())
	require.ErrorIs(t, err, dcs.ErrSessionLost)
	for range 2 {
		require.ErrorIs(t, session.Renew(e.ctx), dcs.ErrSessionLost)
	}
	require.NoError(t, session.Close(e.ctx), "closing a lost session must be a no-op")
	require.NoError(t, other.Renew(e.ctx), "the other session must be unaffected")
	require.Equal(t, other.ID(), e.get(t, b, "other").Session)
}

func watchSurvivesCompaction(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	updates := a.Watch(e.ctx, e.base)
	require.Empty(t, e.next(t, updates))
	caughtUp := e.follow(t, updates)
	for i := range 10 {
		e.count(t, b, 5*i, 5*i+5)
		require.NoError(t, as[Compacter](e).Compact(e.ctx))
	}
	e.put(t, b, "last", "")
	caughtUp()
}

func watchSurvivesCompactionWhileCutOff(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	e.count(t, b, 0, 1)
	e.put(t, b, "gone", "")
	updates := a.Watch(e.ctx, e.base)
	e.next(t, updates)
	caughtUp := e.follow(t, updates)
	heal := e.partition(t, "a")
	e.count(t, b, 1, 20)
	require.NoError(t, guarded.Delete(e.ctx, b, e.key("gone"), e.get(t, b, "gone").Revision))
	require.NoError(t, as[Compacter](e).Compact(e.ctx))
	heal()
	e.count(t, b, 20, 25)
	e.put(t, b, "last", "")
	caughtUp()
	again := a.Watch(e.ctx, e.base)
	require.Equal(t, []string{"k", "last"}, e.keys(e.next(t, again)))
}

func guardsSurviveCompaction(t *testing.T, e *env) {
	s := e.client(t, "a")
	token := e.create(t, s, "lock", "")
	rev := e.put(t, s, "record", "1")
	former := e.put(t, s, "gone", "1")
	require.NoError(t, guarded.Delete(e.ctx, s, e.key("gone"), former))
	e.count(t, s, 0, 10)
	require.NoError(t, as[Compacter](e).Compact(e.ctx))

	_, err := s.Commit(e.ctx, dcs.Txn{
		If:   []dcs.Guard{dcs.Held(e.key("lock"), token), dcs.At(e.key("record"), rev), dcs.At(e.key("gone"), 0)},
		Then: []dcs.Op{{Key: e.key("record"), Value: []byte("2")}},
	})
	require.NoError(t, err)
	for _, guard := range []dcs.Guard{
		dcs.Held(e.key("gone"), former), dcs.At(e.key("gone"), former), dcs.At(e.key("record"), rev),
	} {
		_, err := s.Commit(e.ctx, dcs.Txn{If: []dcs.Guard{guard}})
		require.ErrorIs(t, err, dcs.ErrConflict)
	}
	require.Greater(t, e.create(t, s, "gone", ""), former, "the token must keep increasing")
}
