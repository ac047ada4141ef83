package process

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Deadliner is a Runner that automatically stops the server when a deadline passes.
type Deadliner interface {
	Runner
	// SetDeadline sets the deadline for the running writable server, or for the next server to
	// become writable. The function argument returns the remaining time. SetDeadline reports
	// whether it set the deadline.
	SetDeadline(ctx context.Context, left func() time.Duration) (set bool, err error)
	// ShortenDeadline is like SetDeadline, but applies only if a writable server has a later
	// deadline.
	ShortenDeadline(ctx context.Context, left func() time.Duration) (set bool, err error)
	// MustHaveDeadline returns an error unless the deadline is in the future.
	MustHaveDeadline() error
	// Declare tells the guard that the running server is about to become writable.
	Declare(ctx context.Context) error
}

func (r *guardRunner) SetDeadline(ctx context.Context, left func() time.Duration) (set bool, err error) {
	done, err := r.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer done()
	at := guard.Now()
	r.deadline = &guard.Deadline{Left: guard.Duration(left()), At: &at}
	if !r.serverRunning() {
		return true, nil
	}
	if !r.served.declared {
		// PostgreSQL removes standby.signal on promotion. If the file is missing, the server may be
		// a primary that the guard has not been told is writable.
		standby, err := host.Exists(filepath.Join(r.cfg.DataDir, datadir.SignalFile))
		if err != nil || standby {
			return err == nil, err
		}
	}
	return true, r.sendDeadline(ctx)
}

func (r *guardRunner) ShortenDeadline(ctx context.Context, left func() time.Duration) (set bool, err error) {
	done, err := r.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer done()
	if !r.serverRunning() {
		return false, nil
	}
	known, err := r.queryStatus(ctx)
	at := guard.Now()
	next := guard.Deadline{Left: guard.Duration(left()), At: &at}
	if err != nil || !known.Writable || known.Left <= next.Left {
		return false, err
	}
	r.deadline = &next
	return true, r.sendDeadline(ctx)
}

func (r *guardRunner) MustHaveDeadline() error {
	done, err := r.acquire(r.lifetime)
	if err != nil {
		return err
	}
	defer done()
	return r.checkDeadline()
}

// checkDeadline returns an error unless the deadline is in the future. The caller must hold r.sem.
func (r *guardRunner) checkDeadline() error {
	if r.deadline == nil {
		return fmt.Errorf("%w: no deadline has been set for the guard; call SetDeadline first, or set NoGuard", pg.ErrNoWarrant)
	}
	if left := r.deadline.Ahead(guard.Now()); left <= 0 {
		return fmt.Errorf("%w: the deadline passed %s ago", pg.ErrNoWarrant, -left.Round(time.Millisecond))
	}
	return nil
}

func (r *guardRunner) Declare(ctx context.Context) error {
	done, err := r.acquire(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := r.checkDeadline(); err != nil {
		return err
	}
	if !r.serverRunning() {
		return pg.ErrNotRunning
	}
	return r.sendDeadline(ctx)
}

// serverRunning reports whether a server is running. The caller must hold r.sem.
func (r *guardRunner) serverRunning() bool {
	if r.served == nil {
		return false
	}
	select {
	case <-r.served.exited:
		return false
	default:
		return true
	}
}

// requireGuard connects to the guard of the running server and returns pg.ErrUnguarded if there is
// none. The caller must hold r.sem.
func (r *guardRunner) requireGuard(ctx context.Context) error {
	err := r.connect(ctx)
	if errors.Is(err, guard.ErrNoGuard) {
		if r.cfg.Commands != nil {
			if err = r.attach(ctx); err == nil {
				return nil
			}
		}
		return fmt.Errorf("%w (process %d): %w: %w", pg.ErrUnguarded, r.served.pid, errors.ErrUnsupported, err)
	}
	return err
}

// queryStatus returns the guard's status. The caller must hold r.sem.
func (r *guardRunner) queryStatus(ctx context.Context) (guard.Status, error) {
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, guardRequestTimeout, "request to the guard process")
	defer cancel()
	if err := r.requireGuard(ctx); err != nil {
		return guard.Status{}, err
	}
	return r.client.Status(ctx)
}

// sendDeadline sends the deadline to the guard. The caller must hold r.sem.
func (r *guardRunner) sendDeadline(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, guardRequestTimeout, "request to the guard process")
	defer cancel()
	if err := r.requireGuard(ctx); err != nil {
		return err
	}
	defer r.cfg.Effects.Begin("tell guard")()
	if !r.served.declared && r.deadline.Left <= 0 {
		return r.client.Stop(ctx, guard.StopImmediate) // an undeclared primary has no deadline to revoke
	}
	// Assume that the guard considers the server writable even if the request fails, because the
	// guard may have received it.
	r.served.declared = true
	_, err := r.client.SetDeadline(ctx, *r.deadline)
	if errors.Is(err, guard.ErrState) {
		return nil // the server has just exited
	}
	return err
}
