package ha

import (
	"context"
	"errors"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// enforcement returns the operations with which the write lease of a term is enforced. They run
// outside the loop's goroutine. Each one logs only afterwards, because writing to the log can block.
func (l *leader) enforcement(ctx context.Context, o *activeTerm) writelease.Server {
	suspender, _ := l.cfg.Postgres.(pg.Suspender) // without one, the lease is never waived
	log := func(message string) {
		o.background.Go(func() { l.cfg.Logger.WarnContext(ctx, message, "term", o.writeLease.Term()) }) //nolint:sloglint // the callers pass literals
		l.notify()
	}
	return writelease.Server{
		Stop: func(cause error) error {
			o.cancel(cause)
			err := l.cfg.Postgres.Stop(ctx, pg.StopImmediate)
			term := o.writeLease.Term()
			l.cfg.Logger.WarnContext(ctx, "write lease expired; stopping PostgreSQL", "term", term, "cause", cause)
			if err != nil {
				l.cfg.Logger.ErrorContext(ctx, "could not stop PostgreSQL", "term", term, "error", err)
			}
			return err
		},
		Suspend: func(ctx context.Context) error {
			err := suspender.Suspend(ctx)
			if err == nil {
				log("suspended PostgreSQL because neither the standbys nor the store respond")
			}
			return err
		},
		Resume: func(ctx context.Context) error {
			// The guard's deadline was extended for the suspension, and must be shortened first.
			err := l.setDeadline(ctx, o)
			if err == nil || errors.Is(err, pg.ErrUnguarded) {
				err = suspender.Resume(ctx)
			}
			if err == nil {
				log("resumed PostgreSQL because this node is still the primary")
			}
			return err
		},
	}
}

// disableServer stops the server immediately. A process that is blocked on a failed disk does not
// exit even when it is killed. Once such a process is suspended, however, it can never serve a
// client again, so suspension is enough to release the leader lock.
func (l *leader) disableServer(ctx context.Context) error {
	suspender, can := l.cfg.Postgres.(pg.Suspender)
	if !can {
		return l.server.stop(ctx, pg.StopImmediate)
	}
	bounded, cancel := timectx.With(ctx, l.cfg.Clock, l.cfg.Timing.Margin/2, "immediate shutdown")
	defer cancel()
	err := l.server.stop(bounded, pg.StopImmediate)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if l.activeTerm.writeLease.Suspended() { // it could be resumed concurrently
		return err
	}
	l.cfg.Logger.WarnContext(ctx, "PostgreSQL has not exited; suspending its remaining processes", "error", err)
	if failed := suspender.Suspend(ctx); failed != nil {
		return errors.Join(err, failed)
	}
	return nil
}
