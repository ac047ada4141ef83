package ha

import (
	"context"
	"log/slog"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
)

// loggedError wraps an error that has already been logged or should not be logged.
type loggedError struct{ error }

func (e loggedError) Unwrap() error { return e.error }

// copyFailed records a failed rewind or clone and applies a backoff. Only the first of several
// consecutive failures is logged as a warning; the node's status shows the latest error.
func (f *follower) copyFailed(ctx context.Context, failure follow.Failure) error {
	if ctx.Err() != nil {
		return failure.Err
	}
	level := slog.LevelDebug
	if f.replica.Copies.Failed == 0 {
		level, f.failing = slog.LevelWarn, f.cfg.Wall()
	}
	f.cfg.Logger.Log(ctx, level, "could not copy the data; retrying with backoff",
		"how", string(failure.How), "from", failure.From, "error", failure.Err)
	failure.At = f.cfg.Clock.Now()
	f.replica.Copies.Fail(failure, f.cfg.Timing)
	return loggedError{failure.Err}
}

// copiesWork resets the failure count once the server is streaming again.
func (f *follower) copiesWork(ctx context.Context) {
	if failed := &f.replica.Copies.Failed; *failed > 0 {
		f.cfg.Logger.InfoContext(ctx, "replica recovered after failed attempts to copy the data", "failed", *failed, "since", f.failing.UTC().Format(time.RFC3339))
		*failed = 0
	}
}
