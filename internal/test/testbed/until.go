package testbed

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// FinalError wraps a permanent error. Until returns Err immediately instead of retrying.
type FinalError struct{ Err error }

func (f FinalError) Error() string { return f.Err.Error() }

// Unwrap returns the underlying error.
func (f FinalError) Unwrap() error { return f.Err }

// Until calls the try function at the given interval until that function returns nil or ctx is
// done.
func Until(ctx context.Context, every time.Duration, what string, try func(context.Context) error) error {
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	var previous error
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if f, ok := errors.AsType[FinalError](err); ok {
			return f.Err
		}
		if previous != nil && ctx.Err() != nil { // an interrupted attempt may report only the timeout
			err = fmt.Errorf("%w; previous attempt: %w", err, previous)
		}
		previous = err
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return fmt.Errorf("wait for %s: %w: %w", what, context.Cause(ctx), err)
		}
	}
}

// Await is like Until, but fails the test if the try function has not succeeded within the timeout.
func Await(tb TB, timeout, every time.Duration, what string, try func(context.Context) error) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	defer cancel()
	if err := Until(ctx, every, what, try); err != nil {
		tb.Fatal(err)
	}
}
