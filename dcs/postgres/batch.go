package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	maxBatchRequests = 500
	// batchTimeout keeps a dead connection from blocking the queue when a caller has no deadline.
	batchTimeout = 30 * time.Second
)

// batcher combines concurrent requests of one kind into a single round trip. One batch is in flight
// at a time, and the requests that arrive meanwhile form the next batch. An idle batcher runs a
// request in the caller's goroutine, so it adds no delay.
type batcher[T any] struct {
	store *Store
	// writes indicates that an interrupted request has an unknown outcome.
	writes bool
	// send runs a batch and stores each result in its request. The request type documents the sent
	// callback.
	send func(ctx context.Context, conn *pgx.Conn, requests []T, sent func()) error
	// newFilter, if set, returns a filter for one batch. The filter reports whether a request is
	// compatible with the requests that it has accepted so far, and must accept the first request.
	newFilter func() func(T) bool

	mu    sync.Mutex
	queue []*job[T]
	busy  bool // a batch is in flight, or drain is about to start one
}

// job is a request whose caller is waiting for the result.
type job[T any] struct {
	request T
	done    chan error

	// The remaining fields are guarded by batcher.mu.
	started   bool   // the request may have reached the server
	abandoned bool   // the caller has returned
	leave     func() // tells the job's batch that the caller has returned
}

// do queues a request and waits for its batch. After an error the caller must not access the
// request, because the batch may still be using it.
func (b *batcher[T]) do(ctx context.Context, c call, request T) error {
	s := b.store
	if err := cmp.Or(context.Cause(ctx), context.Cause(s.ctx)); err != nil {
		return s.callError(ctx, c, err)
	}
	b.mu.Lock()
	if !b.busy {
		b.busy = true
		b.mu.Unlock()
		defer b.startQueued()
		return s.do(ctx, s.pool, c, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
			return b.sendWithTimeout(ctx, conn, []T{request}, sent)
		})
	}
	j := &job[T]{request: request, done: make(chan error, 1)}
	b.queue = append(b.queue, j)
	b.mu.Unlock()

	select {
	case err := <-j.done:
		return s.callError(ctx, c, err)
	case <-ctx.Done():
	case <-s.ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(j.done) > 0 {
		return s.callError(ctx, c, <-j.done)
	}
	j.abandoned = true
	if j.leave != nil {
		j.leave()
	}
	err := cmp.Or(outcome.Cause(ctx), dcs.ErrClosed)
	if j.started && b.writes {
		err = fmt.Errorf("%w: %v", dcs.ErrAmbiguous, err) //nolint:errorlint // ErrClosed would claim that nothing was written
	}
	return s.callError(ctx, c, err)
}

// startQueued starts the requests that were queued while an unbatched request was running. If there
// are none, it marks the batcher idle.
func (b *batcher[T]) startQueued() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.busy = len(b.queue) > 0
	if b.busy {
		b.store.spawn(b.drain)
	}
}

// drain runs batches until the queue is empty.
func (b *batcher[T]) drain() {
	for jobs := b.next(); len(jobs) > 0; jobs = b.next() {
		err := b.run(jobs)
		for _, j := range jobs {
			if len(jobs) > 1 && errors.Is(err, dcs.ErrInvalid) {
				j.done <- b.run([]*job[T]{j}) // one invalid request must not fail the others
			} else {
				j.done <- err
			}
		}
	}
}

// next removes the next batch from the queue. If there is none, it marks the batcher idle.
func (b *batcher[T]) next() (jobs []*job[T]) {
	accept := func(T) bool { return true }
	if b.newFilter != nil {
		accept = b.newFilter()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var deferred []*job[T]
	for _, j := range b.queue {
		switch {
		case j.abandoned:
		case len(jobs) < maxBatchRequests && accept(j.request):
			jobs = append(jobs, j)
		default:
			deferred = append(deferred, j)
		}
	}
	b.queue = deferred
	b.busy = len(jobs) > 0
	return jobs
}

// run sends one batch. It cancels the batch when all of its callers have returned.
func (b *batcher[T]) run(jobs []*job[T]) error {
	s := b.store
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	waiting := len(jobs)
	leave := func() {
		waiting--
		if waiting == 0 {
			cancel()
		}
	}
	b.mu.Lock()
	for _, j := range jobs {
		j.leave = leave
		if j.abandoned {
			leave()
		}
	}
	b.mu.Unlock()

	return s.exec(ctx, s.pool, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
		requests := b.start(jobs)
		if len(requests) == 0 {
			return nil
		}
		return b.sendWithTimeout(ctx, conn, requests, sent)
	})
}

func (b *batcher[T]) sendWithTimeout(ctx context.Context, conn *pgx.Conn, requests []T, sent func()) error {
	ctx, cancel := timectx.With(ctx, b.store.cfg.Clock, batchTimeout, "request")
	defer cancel()
	return b.send(ctx, conn, requests, sent)
}

// start marks a job as started if its caller is still waiting, and returns the requests of those
// jobs. The callers of the other jobs have already reported that nothing was sent.
func (b *batcher[T]) start(jobs []*job[T]) (requests []T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, j := range jobs {
		if !j.abandoned {
			j.started = true
			requests = append(requests, j.request)
		}
	}
	return requests
}
