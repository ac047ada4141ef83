package suite_test

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/storefault"
)

// unknownOutcomes returns the cases in which a Locker's write has an unknown outcome: it may have
// been applied, may be applied later, or may be lost.
func unknownOutcomes() []lockCase {
	const (
		takenMeaning    = "a lock can be held without its owner knowing, or a node can rely on a lock that it did not acquire."
		releasedMeaning = "a release whose reply was lost can free a later holder's lock, or is never applied."
	)
	cases := make([]lockCase, 0, 16)
	for _, tc := range []struct {
		name     string
		times    int
		what     storefault.Fault
		resolved bool // the acquisition determines the outcome itself
	}{
		{"Applied", 1, storefault.Fault{Fail: true}, true},
		{"NotApplied", 1, storefault.Fault{Fail: true, Lost: true}, true},
		{"AppliedTwice", 2, storefault.Fault{Fail: true}, true},
		{"ReplyLost", 1, storefault.Fault{Mute: true}, true},
		{"RequestLost", 1, storefault.Fault{Lost: true}, true},
		{"AppliedDuringRetry", 1, storefault.Fault{Fail: true, Late: 100 * time.Millisecond}, true},
		{"UnresolvedApplied", 3, storefault.Fault{Fail: true}, false},
		{"UnresolvedNotApplied", 3, storefault.Fault{Fail: true, Lost: true}, false},
		{"UnresolvedAppliedLate", 3, storefault.Fault{Fail: true, Late: 3 * time.Second}, false},
	} {
		cases = append(cases, lockCase{"UnknownAcquire" + tc.name, takenMeaning, func(b *lockBench) {
			unknownAcquire(b, tc.times, tc.what, tc.resolved)
		}})
	}
	for _, tc := range []struct {
		name  string
		times int
		what  storefault.Fault
	}{
		{"Applied", 1, storefault.Fault{Fail: true}},
		{"NotApplied", 1, storefault.Fault{Fail: true, Lost: true}},
		{"AppliedLate", 1, storefault.Fault{Fail: true, Late: 3 * time.Second}},
		{"UnresolvedNotApplied", 3, storefault.Fault{Fail: true, Lost: true}},
		{"UnresolvedAppliedLate", 3, storefault.Fault{Fail: true, Late: 3 * time.Second}},
	} {
		cases = append(cases, lockCase{"UnknownRelease" + tc.name, releasedMeaning, func(b *lockBench) {
			unknownRelease(b, tc.times, tc.what)
		}})
	}
	return cases
}

func unknownAcquire(b *lockBench, times int, what storefault.Fault, resolved bool) {
	t := b.t
	a, f := b.node(longTTL)
	other, _ := b.node(longTTL)
	taking := func(c storefault.Call) bool { return c.Takes(b.key) }
	f.SetRule(storefault.First(times, taking, what))
	lease, err := a.TryAcquire(b.ctx, b.key, []byte("a"))
	if !resolved {
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		next := b.acquire(other, "b")
		b.renewed(next, 3) // wait for any delayed writes
		b.requireStored(next)
		return
	}
	require.NoError(t, err)
	b.requireStored(lease)
	require.Equal(t, lease.Token(), b.requireHeld(other).Holder.Created)
	b.renewed(lease, 2)
	b.requireStored(lease)
	require.NoError(t, b.write(lease))
	require.NoError(t, lease.Release(b.ctx))
	next := b.acquire(other, "b")
	b.renewed(next, 2)
	b.requireStored(next)
}

// unknownRelease reacquires the lock in the same session, which is when a delayed release is most
// dangerous.
func unknownRelease(b *lockBench, times int, what storefault.Fault) {
	t := b.t
	l, f := b.node(longTTL)
	kept, err := l.Acquire(b.ctx, b.key+"-kept", nil)
	require.NoError(t, err)
	old := b.acquire(l, "a")
	f.SetRule(storefault.First(times, func(c storefault.Call) bool { return c.Deletes(b.key) }, what))
	err = old.Release(b.ctx)
	if times >= 3 {
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
	} else {
		require.NoError(t, err)
	}
	require.Error(t, old.Check())
	again := b.acquire(l, "a")
	require.Equal(t, kept.Session(), again.Session())
	require.Greater(t, again.Token(), old.Token())
	require.NoError(t, old.Release(b.ctx), "repeating the release late")
	b.fenced(old)
	b.renewed(again, 3)
	b.requireStored(again)
	require.NoError(t, b.write(again))
	require.NoError(t, kept.Check())
}
