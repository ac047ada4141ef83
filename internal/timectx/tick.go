package timectx

import (
	"context"
	"time"

	"github.com/benbjohnson/clock"
)

// tickOrigin is the common origin of the intervals of AwaitTick.
var tickOrigin = clock.New().Now()

// AwaitTick is like Pause, but returns at the next multiple of the interval. The polling loops of a
// process then share their wakeups, which cost more CPU time than the work that they do.
func AwaitTick(ctx context.Context, interval time.Duration) error {
	return Pause(ctx, UntilTick(interval))
}

// UntilTick returns the time for which AwaitTick would wait. It is positive and at most the interval.
func UntilTick(interval time.Duration) time.Duration {
	return interval - (clock.New().Since(tickOrigin)%interval+interval)%interval // a test's clock can precede the origin
}
