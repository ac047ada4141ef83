package timectx

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// samples is how often WhileAdvancing reads the counter within its timeout.
const samples = 8

// WhileAdvancing is like With, but the timeout starts again whenever the counter changes. Work that
// advances may therefore take any time. The counter is read in another goroutine, and not at all if
// the work finishes quickly. A counter that blocks does not delay the timeout.
func WhileAdvancing(ctx context.Context, clk clock.Clock, d time.Duration, what string, counter func() uint64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stalled := func() {
		cancel(fmt.Errorf("%s made no progress for %s: %w", what, d, context.DeadlineExceeded))
	}
	if d <= 0 {
		stalled()
		return ctx, func() {}
	}
	var (
		mu             sync.Mutex // protects the variables below
		deadline, next *clock.Timer
		last           *uint64
		sample         func()
	)
	sample = func() {
		now := counter()
		mu.Lock()
		defer mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		if last != nil && *last != now {
			deadline.Stop()
			deadline = AfterFunc(clk, d, what, stalled)
		}
		last = &now
		next = AfterFunc(clk, d/samples+1, "progress of "+what, sample) // never at the deadline itself
	}
	mu.Lock()
	defer mu.Unlock()
	deadline = AfterFunc(clk, d, what, stalled)
	next = AfterFunc(clk, d/samples+1, "progress of "+what, sample)
	return ctx, func() {
		cancel(context.Canceled)
		mu.Lock()
		defer mu.Unlock()
		deadline.Stop()
		next.Stop()
	}
}
