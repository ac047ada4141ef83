// Package timectx creates contexts that time out on an injected clock and carry a cause. The
// clock's own WithTimeout is not used because it does not support a cause, and the mock's context
// is not canceled synchronously with its parent.
package timectx

import (
	"context"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"
)

// With returns a context that is canceled after d on clk. Its cause wraps context.DeadlineExceeded
// and includes the what argument, which names the operation. If d is zero or negative, the context
// is canceled immediately. The caller must call the cancel function.
func With(ctx context.Context, clk clock.Clock, d time.Duration, what string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := func() {
		cancel(fmt.Errorf("%s took longer than %s: %w", what, d, context.DeadlineExceeded))
	}
	if d <= 0 {
		overdue()
		return ctx, func() {}
	}
	timer := AfterFunc(clk, d, what, overdue)
	return ctx, func() {
		timer.Stop()
		cancel(context.Canceled)
	}
}

// AfterFunc calls clk.AfterFunc. If clk is a NamingClock, it also passes the purpose of the timer.
func AfterFunc(clk clock.Clock, d time.Duration, what string, f func()) *clock.Timer {
	if naming, ok := clk.(NamingClock); ok {
		return naming.AfterFuncFor(d, what, f)
	}
	return clk.AfterFunc(d, f)
}

// NamingClock is a clock whose timers are labeled with their purpose. A simulated clock uses the
// labels to order timers that are created at the same instant.
type NamingClock interface {
	clock.Clock
	AfterFuncFor(d time.Duration, what string, f func()) *clock.Timer
}

// Sleep waits for d on clk. If ctx is done first, it returns the cause.
func Sleep(ctx context.Context, clk clock.Clock, d time.Duration) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if d <= 0 {
		return nil
	}
	timer := clk.Timer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Pause is Sleep on the real clock, for code that has no injected clock.
func Pause(ctx context.Context, d time.Duration) error { return Sleep(ctx, clock.New(), d) }
