package pgctl

import (
	"context"
	"sync"
)

// backgroundTask runs at most one background task at a time. The controller waits for the task only
// when it stops the server or is closed. The zero value has no task.
type backgroundTask struct {
	mu     sync.Mutex
	cancel context.CancelFunc
	done   chan struct{}
}

// Start stops the previous task, if any, and starts task with a context derived from parent.
func (s *backgroundTask) Start(parent context.Context, task func(context.Context)) {
	s.End()
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithCancel(parent)
	done := make(chan struct{})
	s.cancel = cancel
	s.done = done
	go func() {
		defer close(done)
		task(ctx)
	}()
}

// End cancels the task and waits for it to return.
func (s *backgroundTask) End() {
	s.mu.Lock()
	cancel := s.cancel
	done := s.done
	s.cancel = nil
	s.done = nil
	s.mu.Unlock()
	if cancel != nil {
		cancel()
		<-done
	}
}
