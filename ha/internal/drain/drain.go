// Package drain decides how long a server keeps running between the notice of a planned stop and
// the stop itself. Clients that follow the notice finish their transactions in that time and start
// no new ones.
//
// Only planned stops are drained. Fencing, which stops a primary whose write lease has expired,
// runs in another goroutine and never consults this package.
package drain

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

const (
	// DefaultTimeout is the default for Config.Timeout.
	DefaultTimeout = 3 * time.Second
	// Poll is the interval at which the caller should call [Drain.Step].
	Poll = 20 * time.Millisecond

	// notice is the minimum duration of a drain if some clients do not confirm it. It lets load
	// balancers, which poll the health checks, learn of the stop even if no transaction is open.
	notice = 400 * time.Millisecond
	// grace is the time that clients have to stop beginning transactions.
	grace = time.Second
)

// Server is the part of a pg.Controller that a drain needs.
type Server interface {
	OldestTransaction(ctx context.Context) (age time.Duration, open bool, err error)
}

// Config holds the dependencies of a drain.
type Config struct {
	Postgres Server
	// Timeout is the time that each transaction has to finish. Zero selects DefaultTimeout, and a
	// negative value disables the drain. The whole drain is limited to Timing.ElectionTimeout.
	Timeout time.Duration
	// Clients is described at ha.API.DrainingClients.
	Clients func() (busy, unconfirmed bool)
	Timing  timing.Timing
	Clock   clock.Clock
	Logger  *slog.Logger
}

// Drain is the state of one drain. The zero value has not started.
type Drain struct {
	started, deadline time.Time
	// A transaction that begins after cutoff belongs to a client that ignores the notice. Waiting for
	// such clients would make every drain run to its timeout while the other clients are on hold.
	cutoff time.Time
	done   bool
}

// Began returns the time of the notice, or zero if the drain has not started.
func (d *Drain) Began() time.Time { return d.started }

// Active reports whether the drain has started and has neither finished nor timed out.
func (d *Drain) Active(now time.Time) bool { return !d.done && now.Before(d.deadline) }

// Step starts or continues the drain and reports whether the server may be stopped. The caller must
// publish the notice after the first call.
func (d *Drain) Step(ctx context.Context, cfg Config) (done bool) {
	now := cfg.Clock.Now()
	timeout := cmp.Or(cfg.Timeout, DefaultTimeout)
	busy := false
	unconfirmed := true
	if d.started.IsZero() {
		d.started = now
		d.cutoff = now.Add(min(grace, timeout))
	} else if cfg.Clients != nil {
		busy, unconfirmed = cfg.Clients()
	}
	if !busy && !unconfirmed && now.Before(d.cutoff) {
		d.cutoff = now
	}
	d.deadline = d.started.Add(min(d.cutoff.Sub(d.started)+timeout, cfg.Timing.ElectionTimeout))
	switch {
	case d.done:
	case !now.Before(d.deadline):
		d.done = true
		if timeout > 0 {
			cfg.Logger.WarnContext(ctx, "drain timed out; open transactions will be aborted", "after", now.Sub(d.started))
		}
	case !now.Before(d.cutoff), !busy && now.Sub(d.started) >= notice:
		d.done = d.transactionsFinished(ctx, cfg, now)
	}
	return d.done
}

// transactionsFinished reports whether no transaction is left to wait for. If the query fails, the
// drain continues until its timeout.
func (d *Drain) transactionsFinished(ctx context.Context, cfg Config, now time.Time) bool {
	ctx, cancel := timectx.With(ctx, cfg.Clock, min(cfg.Timing.Request, d.deadline.Sub(now)), "checking for open transactions")
	defer cancel()
	age, open, err := cfg.Postgres.OldestTransaction(ctx)
	if err != nil {
		cfg.Logger.DebugContext(ctx, "could not check for open transactions", "error", err)
		return false
	}
	return !open || now.Add(-age).After(d.cutoff)
}
