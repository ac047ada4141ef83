// Package task runs the background work of a controller.
package task

import (
	"context"
	"sync"
)

// Task runs at most one function at a time in the background. The zero value is idle.
type Task struct {
	mu     sync.Mutex
	cancel context.CancelFunc
	done   chan struct{} // nil while idle
}

// Start ends the previous work, if any, and starts the given work with a context derived from parent.
func (t *Task) Start(parent context.Context, work func(context.Context)) {
	for !t.StartIfIdle(parent, work) {
		t.End()
	}
}

// StartIfIdle is like Start, but does nothing and returns false while the previous work is running.
// It does not block.
func (t *Task) StartIfIdle(parent context.Context, work func(context.Context)) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.done != nil {
		return false
	}
	ctx, cancel := context.WithCancel(parent)
	t.cancel = cancel
	t.done = make(chan struct{})
	go func() {
		work(ctx)
		cancel()
		t.mu.Lock()
		defer t.mu.Unlock()
		close(t.done)
		t.done = nil
	}()
	return true
}

// End cancels the work and waits for it to return.
func (t *Task) End() {
	t.mu.Lock()
	cancel := t.cancel
	done := t.done
	t.mu.Unlock()
	if done != nil {
		cancel()
		<-done
	}
}
