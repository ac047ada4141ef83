package pgctl

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pghad/pghad/internal/postgres/process"
)

// errStopRequested is the cause with which Stop cancels a running operation.
var errStopRequested = errors.New("server is being stopped")

// opLock is the operation lock. It serializes the operations that change the server.
type opLock struct {
	sem chan struct{} // held while an operation is running

	mu       sync.Mutex // protects the fields below
	closed   bool
	cancelOp context.CancelCauseFunc // cancels the running operation; nil if there is none
	stops    int                     // number of Stop calls in progress
}

// run performs an operation while it holds the operation lock. The operation's context is canceled
// with ctx, and also by Stop and Close. The name appears in the error if the lock is not acquired.
func (t *opLock) run(ctx context.Context, name string, operation func(context.Context) error) error {
	ctx, done, err := t.begin(ctx, name)
	if err != nil {
		return err
	}
	defer done()
	return operation(ctx)
}

// runForResult is opLock.run for an operation that has a result.
func runForResult[T any](ctx context.Context, lock *opLock, name string, operation func(context.Context) (T, error)) (T, error) {
	var result T
	err := lock.run(ctx, name, func(ctx context.Context) (err error) {
		result, err = operation(ctx)
		return err
	})
	return result, err
}

// begin acquires the operation lock. The returned context is canceled with ctx, and also by Stop
// and Close. The caller must call the returned function to release the lock.
func (t *opLock) begin(ctx context.Context, what string) (_ context.Context, done func(), err error) {
	select {
	case t.sem <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, fmt.Errorf("%s: wait for the previous operation: %w", what, context.Cause(ctx))
	}
	ctx, cancel := context.WithCancelCause(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		err = process.ErrClosed
	case t.stops > 0:
		err = errStopRequested
	default:
		t.cancelOp = cancel
		return ctx, func() {
			t.mu.Lock()
			t.cancelOp = nil
			t.mu.Unlock()
			cancel(nil)
			<-t.sem
		}, nil
	}
	cancel(nil)
	<-t.sem
	return nil, nil, fmt.Errorf("%s: %w", what, err)
}

// beginStop cancels the running operation and acquires the operation lock. Until the returned
// function is called, no operation other than another Stop can begin.
func (t *opLock) beginStop(ctx context.Context) (_ context.Context, done func(), err error) {
	t.mu.Lock()
	t.stops++
	if t.cancelOp != nil {
		t.cancelOp(errStopRequested)
	}
	t.mu.Unlock()
	leave := func() {
		t.mu.Lock()
		t.stops--
		t.mu.Unlock()
	}
	select {
	case t.sem <- struct{}{}:
	case <-ctx.Done():
		leave()
		return nil, nil, fmt.Errorf("could not stop PostgreSQL: wait for the previous operation: %w", context.Cause(ctx))
	}
	ctx, cancel := context.WithCancelCause(ctx)
	t.mu.Lock()
	t.cancelOp = cancel // a later Stop, possibly in immediate mode, can take over
	t.mu.Unlock()
	return ctx, func() {
		t.mu.Lock()
		t.cancelOp = nil
		t.mu.Unlock()
		leave()
		cancel(nil)
		<-t.sem
	}, nil
}

// close cancels the running operation, refuses all later ones, and acquires the operation lock.
func (t *opLock) close() (release func()) {
	t.mu.Lock()
	t.closed = true
	if t.cancelOp != nil {
		t.cancelOp(process.ErrClosed)
	}
	t.mu.Unlock()
	t.sem <- struct{}{}
	return func() { <-t.sem }
}

// untilStop returns a context that ignores the cancellation of ctx and is canceled only by Stop or
// Close.
func (t *opLock) untilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.stops > 0:
		cancel(errStopRequested)
	case t.closed:
		cancel(process.ErrClosed)
	default:
		t.cancelOp = cancel
	}
	return detached, func() { cancel(nil) }
}
