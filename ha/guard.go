package ha

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// guardDeadline keeps the deadline of the process that stops the primary if the agent cannot. It is safe
// for concurrent use.
type guardDeadline struct {
	*env

	unguarded atomic.Bool // the server should have a guard, but is running without one
	warned    sync.Once   // logs the warning that no guard is configured
}

// setDeadline sends the expiry of the write lease to the server's guard, if there is one.
func (g *guardDeadline) setDeadline(ctx context.Context, lease *writelease.Lease) error {
	ctx, cancel := g.request(ctx, "setting the guard's deadline")
	defer cancel()
	var sent time.Duration
	err := g.cfg.Postgres.SetDeadline(ctx, func() time.Duration {
		sent = lease.Deadline()
		return sent
	})
	g.unguarded.Store(errors.Is(err, pg.ErrUnguarded))
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		sent = writelease.Unlimited
		if !errors.Is(err, pg.ErrUnguarded) { // reported by warnings
			g.warned.Do(func() {
				g.cfg.Logger.WarnContext(ctx, "no guard is configured; if this process is killed or hangs, the primary keeps running after a failover",
					"hint", "remove guard.use: never, or NoGuard in a Go program")
			})
		}
	case err != nil:
		return fmt.Errorf("could not set the guard's deadline: %w", err)
	}
	lease.SetGuardUnlimited(sent == writelease.Unlimited)
	return nil
}

// errNoGuard keeps a node from creating a cluster. An existing cluster runs with a warning instead.
var errNoGuard = errors.New("the PostgreSQL controller has no guard, so the primary would keep running if its agent died; " +
	"implement pg.FeatureGuard, or accept that by reporting pg.FeatureNoGuard from Supports")

// warnings returns the warnings about the primary's server.
func (g *guardDeadline) warnings() []string {
	if !g.unguarded.Load() {
		return nil
	}
	return []string{fmt.Sprintf("%v, so it would keep running if pghad were killed; run pghad restart %s to start it with a guard", pg.ErrUnguarded, g.cfg.Name)}
}

// shortenDeadline shortens the guard's deadline for a server that a previous agent left running, so
// that the guard stops the server before a newly acquired lease can expire in the store. The lasts
// function returns the duration of that lease.
//
// The guard's current deadline is based on the previous agent's lease, whose TTL may have been
// longer. If this process died before updating the deadline, another node could become the leader
// while the server still accepts writes.
func (g *guardDeadline) shortenDeadline(ctx context.Context, lasts func() time.Duration) error {
	if g.memory.State().Maintenance {
		return nil
	}
	ctx, cancel := g.request(ctx, "shortening the guard's deadline")
	defer cancel()
	err := g.cfg.Postgres.ShortenDeadline(ctx, lasts)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("could not shorten the guard's deadline: %w", err)
	}
	return nil
}

// keepDeadline keeps the guard's deadline equal to the expiry of the write lease for the duration
// of the term, so that the guard stops the server if this process cannot. If the write lease ends
// early, the deadline is revoked, and both the agent and the guard stop the server.
//
// Failed updates are retried. Until one succeeds, the guard enforces the deadline that it already
// has, which is not later than the new one.
func (g *guardDeadline) keepDeadline(ctx context.Context, lease *writelease.Lease) {
	var last lastError
	stop := func() bool { return false } // cancels the single retry timer
	for range lease.Moved() {
		g.awaitTurn("guard deadline") // the loop may be about to leave the term
		stop()
		if lease.HasLeft() {
			return
		}
		over := lease.Deadline() <= 0
		err := g.setDeadline(ctx, lease)
		if last.note(err) {
			g.cfg.Logger.WarnContext(ctx, "could not send the write lease deadline to the guard", "error", err)
		}
		if err == nil && lease.InMaintenance() {
			g.notify() // publish that the guard is in maintenance mode
		}
		if !over && (err != nil || lease.IsAlone()) {
			stop = timectx.AfterFunc(g.cfg.Clock, g.cfg.Timing.RenewEvery/3, "resending the guard's deadline", lease.Notify).Stop
		}
		g.awaitTurn("guard deadline") // the update may have detected an expiry, which signals Moved
	}
}
