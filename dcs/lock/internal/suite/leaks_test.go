package suite_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storefault"
)

// TestLockerLeavesNoGoroutine verifies that Lockers and real stores leak no goroutines, including
// on error paths. It is not parallel, so that no other test starts goroutines. For the in-memory
// store, the synctest bubbles of the other tests perform the same check.
func TestLockerLeavesNoGoroutine(t *testing.T) {
	prove.OnlyExhaustive(t)
	for _, backend := range lockBackends {
		if backend.unreachable == nil {
			continue
		}
		t.Run(backend.name, func(t *testing.T) {
			connect := backend.start(t)(t)
			leavesNoGoroutine(t, connect, useAndClose)
		})
		t.Run(backend.name+" unreachable", func(t *testing.T) {
			leavesNoGoroutine(t, backend.unreachable, useUnreachable)
		})
	}
}

func leavesNoGoroutine(t *testing.T, connect lockConnect, use func(*lockBench)) {
	t.Helper()
	before := goroutines()
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	b := &lockBench{t: t, ctx: ctx, connect: connect, key: "/locks/leaks/lock"}
	use(b)
	var left []string
	b.until("all goroutines have exited", func() bool {
		left = left[:0]
		for id, stack := range goroutines() {
			if _, was := before[id]; !was {
				left = append(left, stack)
			}
		}
		return len(left) == 0 || ctx.Err() != nil
	})
	require.Empty(t, left, "goroutines leaked")
}

// goroutines returns the stacks of all goroutines, keyed by goroutine ID.
func goroutines() map[string]string {
	buf := make([]byte, 1<<20)
	for {
		n := runtime.Stack(buf, true)
		if n < len(buf) {
			buf = buf[:n]
			break
		}
		buf = make([]byte, 2*len(buf))
	}
	stacks := map[string]string{}
	for stack := range strings.SplitSeq(string(buf), "\n\n") {
		id, _, _ := strings.Cut(stack, " [")
		stacks[id] = stack
	}
	return stacks
}

// useAndClose closes a Locker that has an unreleased lease and an abandoned write.
func useAndClose(b *lockBench) {
	t := b.t
	inner, err := b.connect(b.ctx)
	require.NoError(t, err)
	store := storefault.New(inner)
	cfg := shortTTL
	cfg.Store = store
	l, err := lock.NewLocker(cfg)
	require.NoError(t, err)
	lease := b.acquire(l, "a")
	b.renewed(lease, 1)

	ctx, cancel := context.WithCancel(b.ctx)
	waited := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, b.key, nil)
		waited <- err
	}()
	cancel()
	require.ErrorIs(t, <-waited, context.Canceled)
	require.NoError(t, l.Hold(b.ctx, b.key+"-held", nil, func(context.Context, *lock.Lease) error { return nil }))
	store.SetRule(func(c storefault.Call) storefault.Fault { return storefault.Fault{Lost: c.Takes(b.key + "-lost")} })
	_, err = l.TryAcquire(b.ctx, b.key+"-lost", nil)
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	store.SetRule(nil)
	require.NoError(t, l.Close(b.ctx))
	require.NoError(t, store.Close())
	require.ErrorIs(t, lease.Check(), lock.ErrReleased)
}

// useUnreachable verifies that every call to an unreachable store fails in time.
func useUnreachable(b *lockBench) {
	t := b.t
	store, err := b.connect(b.ctx)
	require.NoError(t, err)
	cfg := shortTTL
	cfg.Store, cfg.Request = store, 500*time.Millisecond // every request times out
	l, err := lock.NewLocker(cfg)
	require.NoError(t, err)
	for range 2 {
		_, err = l.TryAcquire(b.ctx, b.key, nil)
		require.ErrorIs(t, err, dcs.ErrUnavailable)
		require.True(t, dcs.SurelyNotDone(err))
	}
	_, err = l.Holder(b.ctx, b.key)
	require.Error(t, err)
	require.NotErrorIs(t, err, dcs.ErrNotFound, "a store error must not be reported as a free lock")
	ctx, cancel := context.WithTimeout(b.ctx, 2*time.Second)
	defer cancel()
	err = l.Hold(ctx, b.key, nil, func(context.Context, *lock.Lease) error {
		assert.Fail(t, "the work must not start")
		return nil
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "last attempt")
	require.NoError(t, l.Close(b.ctx))
	require.NoError(t, store.Close())
}
