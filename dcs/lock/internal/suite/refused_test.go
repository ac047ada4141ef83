package suite_test

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/storefault"
)

// falseRejectionCases returns the cases in which a write is reported as rejected but is applied
// anyway, because a gateway lost its connection to the store or sent the request twice.
func falseRejectionCases() []lockCase {
	const meaning = "a session can hold a lock forever without its owner knowing."
	var cases []lockCase
	for _, tc := range []struct {
		name string
		what storefault.Fault
	}{
		{"Unavailable", storefault.Fault{Refuse: dcs.ErrUnavailable}},
		{"Denied", storefault.Fault{Refuse: dcs.ErrDenied}},
		{"Conflict", storefault.Fault{Refuse: dcs.ErrConflict}},
		{"UnavailableAppliedLate", storefault.Fault{Refuse: dcs.ErrUnavailable, Late: time.Second}},
	} {
		cases = append(cases,
			lockCase{"RefusedAcquire" + tc.name, meaning, func(b *lockBench) { refusedAcquire(b, tc.what, false) }},
			lockCase{"RefusedAcquireAgain" + tc.name, meaning, func(b *lockBench) { refusedAcquire(b, tc.what, true) }},
			lockCase{"RefusedAdopt" + tc.name, meaning, func(b *lockBench) { refusedAdopt(b, tc.what) }},
		)
	}
	return cases
}

// refusedAcquire applies the first write of a lock but reports it as rejected, in a session that
// another lock keeps alive. Then the same node or another one acquires the lock.
func refusedAcquire(b *lockBench, what storefault.Fault, again bool) {
	t := b.t
	a, f := b.node(longTTL)
	other, _ := b.node(longTTL)
	kept := b.acquire(a, "kept")
	b.key += "-refused"
	f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Takes(b.key) }, what))
	lease, err := a.TryAcquire(b.ctx, b.key, []byte("a"))
	if err == nil {
		b.requireStored(lease)
		require.NoError(t, lease.Release(b.ctx))
	}
	next := other
	if again {
		next = a
	}
	won := b.acquire(next, "next")
	b.renewed(kept, 4) // wait for any delayed writes
	require.NoError(t, won.Check())
	b.requireStored(won)
	require.NoError(t, kept.Check(), "the session's other lock must be unaffected")
}

// refusedAdopt applies the move of a lock to a new session but reports it as rejected.
func refusedAdopt(b *lockBench, what storefault.Fault) {
	t := b.t
	former, _ := b.node(longTTL)
	a, f := b.node(longTTL)
	other, _ := b.node(longTTL)
	old := b.acquire(former, "a")
	require.NoError(t, former.Abandon(b.ctx))
	key := b.key
	b.key += "-kept"
	kept := b.acquire(a, "kept")
	b.key = key
	f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Takes(b.key) }, what))
	lease, err := a.Adopt(b.ctx, b.key, old.Token(), []byte("a"), dcs.Txn{})
	if err == nil {
		b.requireStored(lease)
		require.NoError(t, lease.Release(b.ctx))
	}
	won := b.acquire(other, "next")
	b.requireStored(won)
	require.NoError(t, kept.Check())
}
