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
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// brief is the timeout for a call that is not expected to get a reply.
	brief = 300 * time.Millisecond
	// grace is how long a test waits to see whether the store silently retries a call that got no
	// reply.
	grace = 2 * time.Second
	// request is the timeout for a call that may get a reply.
	request = 2 * time.Second
)

// as converts the cluster to the optional interface T. The suite has already checked that the
// cluster implements T.
func as[T any](e *env) T {
	able, _ := e.cluster.(T)
	return able
}

// partition cuts off the named client until heal is called or the case ends.
func (e *env) partition(t *testing.T, client string) (heal func()) {
	t.Helper()
	p, who := as[Partitioner](e), e.who(client)
	p.Partition(who)
	heal = sync.OnceFunc(func() { p.Heal(who) })
	t.Cleanup(heal)
	return heal
}

// dropReplies drops all replies to the named client until heal is called or the case ends.
func (e *env) dropReplies(t *testing.T, client string) (dropped <-chan struct{}, heal func()) {
	t.Helper()
	d, who := as[ReplyDropper](e), e.who(client)
	dropped = d.DropReplies(who)
	heal = sync.OnceFunc(func() { d.Heal(who) })
	t.Cleanup(heal)
	return dropped, heal
}

// pause pauses the backend until resume is called or the case ends.
func (e *env) pause(t *testing.T) (resume func()) {
	t.Helper()
	p := as[Pauser](e)
	resume = sync.OnceFunc(func() {
		if err := p.Resume(); err != nil {
			t.Errorf("could not resume the backend: %v", err)
		}
	})
	t.Cleanup(resume)
	require.NoError(t, p.Pause())
	return resume
}

// kill crashes the store's leader or one of its followers. All servers are restarted when the case
// ends.
func (e *env) kill(t *testing.T, leader bool) {
	t.Helper()
	var do, restore func(context.Context) error
	if leader {
		k := as[LeaderKiller](e)
		do, restore = k.KillLeader, k.Restore
	} else {
		k := as[FollowerKiller](e)
		do, restore = k.KillFollower, k.Restore
	}
	t.Cleanup(func() {
		ctx, cancel := timectx.With(context.WithoutCancel(e.ctx), e.clk, caseTimeout/2, "restoring the servers")
		defer cancel()
		if err := restore(ctx); err != nil {
			t.Errorf("could not restore the servers: %v", err)
		}
	})
	require.NoError(t, do(e.ctx))
}

// briefly returns a context for a call that is not expected to get a reply.
func (e *env) briefly(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := timectx.With(e.ctx, e.clk, brief, "the call")
	t.Cleanup(cancel)
	return ctx
}

// until retries an idempotent call, with the request timeout for each attempt, until it succeeds.
func (e *env) until(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	for {
		err := e.try(try)
		if err == nil {
			return
		}
		if e.clk.Now().After(e.ends) {
			require.NoError(t, err, what)
		}
		e.sleep(t, 20*time.Millisecond)
	}
}

func (e *env) try(try func(context.Context) error) error {
	ctx, cancel := timectx.With(e.ctx, e.clk, request, "the call")
	defer cancel()
	return try(ctx)
}

// awaitGet reads a key, retrying while the backend is unavailable.
func (e *env) awaitGet(t *testing.T, s dcs.Store, name string) (kv dcs.KV, exists bool) {
	t.Helper()
	e.until(t, "read "+name, func(ctx context.Context) (err error) {
		kv, err = s.Get(ctx, e.key(name))
		exists = err == nil
		if errors.Is(err, dcs.ErrNotFound) {
			err = nil
		}
		return err
	})
	return kv, exists
}

// returns calls the given function and fails the test if that function hangs.
func (e *env) returns(t *testing.T, what string, do func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		do()
	}()
	timer := e.clk.Timer(caseTimeout / 2)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		require.Fail(t, what+" hangs")
	}
}

// attempt is a write and its result.
type attempt struct {
	name string
	err  error
}

// ledger records the results of several writers, each of which writes every key once.
type ledger struct {
	mu       sync.Mutex
	attempts []attempt
	done     map[string]int // number of acknowledged writes, by writer
}

func (l *ledger) add(writer string, a attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts = append(l.attempts, a)
	if a.err == nil {
		if l.done == nil {
			l.done = map[string]int{}
		}
		l.done[writer]++
	}
}

func (l *ledger) acknowledged(writer string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done[writer]
}

// verify asserts that every acknowledged write exists in the store, and that no write reported as
// definitely failed does.
func (l *ledger) verify(t *testing.T, e *env, s dcs.Store) {
	t.Helper()
	var kvs []dcs.KV
	e.until(t, "list the written keys", func(ctx context.Context) (err error) {
		kvs, err = s.List(ctx, e.base)
		return err
	})
	there := map[string]bool{}
	for _, name := range e.keys(kvs) {
		there[name] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	unknown := 0
	for _, a := range l.attempts {
		switch {
		case a.err == nil:
			require.True(t, there[a.name], "acknowledged write %s was lost", a.name)
		case dcs.SurelyNotDone(a.err):
			require.False(t, there[a.name], "%s exists although its write was reported as failed: %v", a.name, a.err)
		default:
			require.ErrorIs(t, a.err, dcs.ErrAmbiguous)
			unknown++
		}
	}
	t.Logf("%d writes, %d with an unknown outcome", len(l.attempts), unknown)
}

// write creates keys until stop is closed.
func (l *ledger) write(e *env, s dcs.Store, writer string, stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-e.ctx.Done():
			return
		default:
		}
		name := fmt.Sprintf("%s/%d", writer, i)
		err := e.try(func(ctx context.Context) error {
			_, err := dcs.Create(ctx, s, e.key(name), nil, "")
			return err
		})
		l.add(writer, attempt{name: name, err: err})
		_ = timectx.Sleep(e.ctx, e.clk, 10*time.Millisecond)
	}
}
