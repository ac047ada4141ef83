package dcstest

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
)

var watchCases = []suiteCase{
	{
		name:    "FirstDeliveryIsState",
		meaning: "a node that starts a watch knows nothing until the next change.",
		run:     firstDeliveryIsState,
	},
	{
		name:    "FirstDeliveryOfEmptyState",
		meaning: "a node that watches an empty directory never learns that it is empty.",
		run: func(t *testing.T, e *env) {
			require.Empty(t, e.next(t, e.client(t, "a").Watch(e.ctx, e.base)))
		},
	},
	{
		name:    "EventuallyLatest",
		meaning: "a change can be missed permanently, so a node waits for something that has already happened.",
		run:     eventuallyLatest,
	},
	{
		name:    "PrefixExact",
		meaning: "a node is woken or misled by the records of another cluster with a similar name.",
		run:     watchPrefixExact,
	},
	{
		name:    "NeverBackwards",
		meaning: "a node sees a record revert to an older state, and may act on it.",
		run:     neverBackwards,
	},
	{
		name:    "AsOfIsAccurate",
		meaning: "a node mistakes a stale state for the current one and skips a necessary read.",
		run:     asOfIsAccurate,
	},
	{
		name:    "SlowReaderDoesNotBlockOthers",
		meaning: "one busy component blocks all watches or writes on the node.",
		run:     slowReaderDoesNotBlockOthers,
	},
	{
		name:    "SeesDeleteByExpiry",
		meaning: "no node is notified when a dead primary's lock expires, which delays the failover.",
		run:     seesDeleteByExpiry,
	},
	{
		name:    "ClosedOnlyByContext",
		meaning: "a watch closes on its own, so a node misses all later changes.",
		run:     closedOnlyByContext,
	},
}

func firstDeliveryIsState(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	session := e.session(t, a, e.longTTL())
	rev := e.put(t, a, "k2", "2")
	created := e.create(t, a, "k1", session.ID())
	require.Equal(t, []dcs.KV{
		{Key: e.key("k1"), Value: []byte("k1"), Revision: created, Created: created, Session: session.ID()},
		{Key: e.key("k2"), Value: []byte("2"), Revision: rev, Created: rev},
	}, e.next(t, b.Watch(e.ctx, e.base)))
}

func eventuallyLatest(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	updates := b.Watch(e.ctx, e.base)
	require.Empty(t, e.next(t, updates))
	for i := range 50 {
		e.put(t, a, "k", strconv.Itoa(i))
	}
	e.put(t, a, "gone", "")
	require.NoError(t, guarded.Delete(e.ctx, a, e.key("gone"), e.get(t, a, "gone").Revision))
	last := e.put(t, a, "last", "")
	kvs := e.await(t, updates, func(kvs []dcs.KV) bool {
		return slices.ContainsFunc(kvs, func(kv dcs.KV) bool { return kv.Revision == last })
	})
	require.Equal(t, []string{"k", "last"}, e.keys(kvs))
	require.Equal(t, "49", string(kvs[0].Value))
	require.Less(t, kvs[0].Created, kvs[0].Revision)
}

func watchPrefixExact(t *testing.T, e *env) {
	s := e.client(t, "a")
	updates := s.Watch(e.ctx, e.key("one/"))
	require.Empty(t, e.next(t, updates))
	e.put(t, s, "one", "the prefix without its slash")
	e.put(t, s, "one2/k", "a longer name")
	e.put(t, s, "one/k", "a match")
	e.await(t, updates, func(kvs []dcs.KV) bool {
		if len(kvs) == 0 {
			return false // redelivering the same state is allowed
		}
		require.Equal(t, []string{"one/k"}, e.keys(kvs))
		return true
	})
}

func neverBackwards(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	updates := b.Watch(e.ctx, e.base)
	const readers, writes = 10, 100
	for i := range readers { // first, wait for each state in turn
		rev := e.put(t, a, "k", strconv.Itoa(i-readers))
		e.await(t, updates, func(kvs []dcs.KV) bool {
			if len(kvs) == 0 {
				require.Zero(t, i, "the key disappeared from the watch")
				return false
			}
			require.LessOrEqual(t, kvs[0].Revision, rev)
			require.Contains(t, []string{strconv.Itoa(i - readers), strconv.Itoa(i - readers - 1)}, string(kvs[0].Value))
			return kvs[0].Revision == rev
		})
	}
	done := make(chan error, 1)
	e.background.Go(func() {
		var err error
		for i := 0; i < writes && err == nil; i++ {
			_, err = dcs.Put(e.ctx, a, e.key("k"), []byte(strconv.Itoa(i)))
		}
		done <- err
	})
	seen := -1
	for seen < writes-1 {
		kvs := e.next(t, updates)
		require.NotEmpty(t, kvs, "the key disappeared from the watch")
		value, err := strconv.Atoi(string(kvs[0].Value))
		require.NoError(t, err)
		require.GreaterOrEqual(t, value, seen)
		seen = value
	}
	require.NoError(t, <-done)
}

func asOfIsAccurate(t *testing.T, e *env) {
	a := e.client(t, "a")
	b, clk := e.clientWithClock(t, "b")
	session := e.session(t, b, e.longTTL())
	guards := []dcs.Guard{dcs.At(e.key("lock"), e.create(t, b, "lock", session.ID()))}
	updates := b.Watch(e.ctx, e.base)
	var returned []time.Time // when each write returned, on b's clock
	for range 5 {
		if prover, proves := session.(dcs.Prover); proves { // a store may use renewals to set AsOf
			e.background.Go(func() { _ = prover.RenewIf(e.ctx, guards) })
		}
		for range 3 {
			e.put(t, a, "k", strconv.Itoa(len(returned)))
			returned = append(returned, clk.Now())
			e.sleep(t, time.Millisecond)
		}
		for shown := -1; shown < len(returned)-1; {
			u := e.nextUpdate(t, updates)
			for _, kv := range u.KVs {
				if kv.Key == e.key("k") {
					var err error
					shown, err = strconv.Atoi(string(kv.Value))
					require.NoError(t, err)
				}
			}
			for i, at := range returned {
				require.False(t, i > shown && at.Before(u.AsOf), "the state as of %s lacks a write that returned at %s", u.AsOf, at)
			}
		}
	}
}

func slowReaderDoesNotBlockOthers(t *testing.T, e *env) {
	s := e.client(t, "a")
	slow, quick := s.Watch(e.ctx, e.base), s.Watch(e.ctx, e.base)
	require.Empty(t, e.next(t, quick))
	e.sleep(t, brief/3) // give the slow watch time to have an unread update
	var last dcs.Revision
	for i := range 100 {
		last = e.put(t, s, "k", strconv.Itoa(i))
	}
	latest := func(kvs []dcs.KV) bool { return len(kvs) == 1 && kvs[0].Revision == last }
	e.await(t, quick, latest)
	e.await(t, slow, latest)
}

func seesDeleteByExpiry(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	e.shortSession(t, a, "k")
	updates := b.Watch(e.ctx, e.base)
	e.await(t, updates, func(kvs []dcs.KV) bool { return len(kvs) == 0 })
	e.absent(t, a, "k")
}

func closedOnlyByContext(t *testing.T, e *env) {
	a, b := e.client(t, "a"), e.client(t, "b")
	ctx, cancel := context.WithCancel(e.ctx)
	ended, stays := b.Watch(ctx, e.base), b.Watch(e.ctx, e.base)
	require.Empty(t, e.next(t, ended))
	e.put(t, a, "k", "1")
	e.await(t, ended, func(kvs []dcs.KV) bool { return len(kvs) == 1 })
	cancel()
	e.awaitClosed(t, ended)

	last := e.put(t, a, "k", "2")
	e.await(t, stays, func(kvs []dcs.KV) bool { return len(kvs) == 1 && kvs[0].Revision == last })
}
