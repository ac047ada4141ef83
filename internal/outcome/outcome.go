// Package outcome builds the errors that all dcs implementations return for a call whose context is
// done.
package outcome

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
)

// Cause returns the cause of ctx, joined with ctx.Err if necessary so that errors.Is matches both.
// It returns nil if ctx is not done.
func Cause(ctx context.Context) error {
	err := ctx.Err()
	cause := context.Cause(ctx)
	if err == nil || errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// Read returns the error for a read whose context is done, which wraps only the context's error. It
// returns nil if ctx is not done.
func Read(ctx context.Context, op, object string) error {
	if cause := Cause(ctx); cause != nil {
		return fmt.Errorf("%s %s: %w", op, object, cause)
	}
	return nil
}

// NotSent returns the error for a write whose context was done before anything was sent. It returns
// nil if ctx is not done.
func NotSent(ctx context.Context, op, object string) error {
	if cause := Cause(ctx); cause != nil {
		return fmt.Errorf("%s %s: request not sent: %w: %w", op, object, dcs.ErrUnavailable, cause)
	}
	return nil
}

// Keys summarizes a transaction for an error message by the keys that it writes or, if there are
// none, the keys that it guards.
func Keys(txn dcs.Txn) string {
	first := ""
	n := 0
	switch {
	case len(txn.Then) > 0:
		first = txn.Then[0].Key
		n = len(txn.Then)
	case len(txn.If) > 0:
		first = txn.If[0].Key
		n = len(txn.If)
	}
	if n > 1 {
		return fmt.Sprintf("%s and %d more", first, n-1)
	}
	return first
}
