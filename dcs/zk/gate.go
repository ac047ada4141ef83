package zk

import (
	"context"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// gate is similar to a read-write lock on a session's connection. It allows either many concurrent
// calls, or one exclusive operation that replaces the connection. Replacing the connection during a
// call would leave that call's outcome unknown.
type gate struct {
	mu        sync.Mutex
	calls     int           // calls in progress
	exclusive chan struct{} // closed when the current or pending exclusive operation finishes; nil if none
	empty     chan struct{} // closed when calls drops to zero; nil if nothing is waiting for that
}

// enter waits until there is no exclusive operation. If it returns nil, the caller must call leave.
func (g *gate) enter(ctx context.Context) error {
	for {
		g.mu.Lock()
		exclusive := g.exclusive
		if exclusive == nil {
			g.calls++
		}
		g.mu.Unlock()
		if exclusive == nil {
			return nil
		}
		if err := wait(ctx, exclusive); err != nil {
			return err
		}
	}
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.calls--
	if g.calls == 0 && g.empty != nil {
		close(g.empty)
		g.empty = nil
	}
}

// enterExclusive blocks new calls and waits for the calls in progress. It waits no longer than the
// grace period, because a hanging call must not prevent a renewal. If it returns nil, the caller
// must call leaveExclusive.
func (g *gate) enterExclusive(ctx context.Context, clk clock.Clock, grace time.Duration) error {
	var empty chan struct{}
	for {
		g.mu.Lock()
		exclusive := g.exclusive
		if exclusive == nil {
			g.exclusive = make(chan struct{})
			if g.calls > 0 {
				g.empty = make(chan struct{})
				empty = g.empty
			}
		}
		g.mu.Unlock()
		if exclusive == nil {
			break
		}
		if err := wait(ctx, exclusive); err != nil {
			return err
		}
	}
	if empty == nil {
		return nil
	}
	timer := clk.Timer(grace)
	defer timer.Stop()
	select {
	case <-empty:
	case <-timer.C:
	case <-ctx.Done():
		g.leaveExclusive()
		return context.Cause(ctx)
	}
	return nil
}

func (g *gate) leaveExclusive() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.exclusive)
	g.exclusive = nil
	g.empty = nil
}

func wait(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
