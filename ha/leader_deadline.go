package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// setDeadline sends the expiry of the write lease to the server's guard, if there is one.
func (l *leader) setDeadline(ctx context.Context, o *activeTerm) error {
	server, ok := l.cfg.Postgres.(DeadlineSetter)
	if !ok {
		l.warnNoGuard(ctx)
		return nil
	}
	ctx, cancel := l.request(ctx, "setting the guard's deadline")
	defer cancel()
	var sent time.Duration
	err := server.SetDeadline(ctx, func() time.Duration {
		sent = o.writeLease.Deadline()
		return sent
	})
	l.unguarded.Store(errors.Is(err, pg.ErrUnguarded))
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		sent = writelease.Unlimited
		if !errors.Is(err, pg.ErrUnguarded) { // reported by warnings
			l.warnNoGuard(ctx)
		}
	case err != nil:
		return fmt.Errorf("set the guard's deadline: %w", err)
	}
	o.writeLease.SetGuardUnlimited(sent == writelease.Unlimited)
	return nil
}

// warnNoGuard logs, once per node, that the controller has no guard.
func (l *leader) warnNoGuard(ctx context.Context) {
	l.noGuard.Do(func() {
		l.cfg.Logger.WarnContext(ctx, "no guard is configured; if this process is killed or hangs, the primary keeps running after a failover",
			"hint", "set guard.use, or pgctl.Config.Guard in a Go program")
	})
}

// warnings returns the warnings about the primary's server.
func (l *leader) warnings() []string {
	if l.activeTerm == nil || !l.unguarded.Load() {
		return nil
	}
	return []string{fmt.Sprintf("%v, so it would keep running if pghad were killed; run pghad restart %s to start it with a guard", pg.ErrUnguarded, l.cfg.Name)}
}

// fitDeadline shortens the guard's deadline for a server that a previous agent left running, so
// that the guard stops the server before a newly acquired lease can expire in the store. The lasts
// function returns the duration of that lease.
//
// The guard's current deadline is based on the previous agent's lease, whose TTL may have been
// longer. If this process died before updating the deadline, another node could become the leader
// while the server still accepts writes.
func (l *leader) fitDeadline(ctx context.Context, lasts func() time.Duration) error {
	server, ok := l.cfg.Postgres.(DeadlineShortener)
	if !ok || l.memory.State().Maintenance {
		return nil
	}
	ctx, cancel := l.request(ctx, "shortening the guard's deadline")
	defer cancel()
	err := server.ShortenDeadline(ctx, lasts)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("shorten the guard's deadline: %w", err)
	}
	return nil
}

// inMaintenance reports whether nothing on this node, including the guard, will stop or start the
// server.
func (l *leader) inMaintenance(v observation) bool {
	_, hasGuard := l.cfg.Postgres.(DeadlineSetter)
	switch {
	case !l.memory.State().Maintenance:
		return false
	case !hasGuard:
		return true
	case l.activeTerm == nil: // a primary without a term still has the previous agent's deadline
		return v.server.IsStandby() || v.server.Ended()
	}
	return l.activeTerm.writeLease.GuardUnlimited()
}

// keepDeadline keeps the guard's deadline equal to the expiry of the write lease for the duration
// of the term, so that the guard stops the server if this process cannot. If the write lease ends
// early, the deadline is revoked, and both the agent and the guard stop the server.
//
// Failed updates are retried. Until one succeeds, the guard enforces the deadline that it already
// has, which is not later than the new one.
func (l *leader) keepDeadline(o *activeTerm) {
	if _, ok := l.cfg.Postgres.(DeadlineSetter); !ok {
		return
	}
	ctx := context.WithoutCancel(o.ctx)
	lastErr, stop := "", func() bool { return false } // stop cancels the single retry timer
	for range o.writeLease.Moved() {
		stop()
		if o.writeLease.HasLeft() {
			return
		}
		over := o.writeLease.Deadline() <= 0
		err := l.setDeadline(ctx, o)
		switch {
		case err == nil:
			lastErr = ""
			if o.writeLease.InMaintenance() {
				l.notify() // publish that the guard is in maintenance mode
			}
		case err.Error() != lastErr:
			lastErr = err.Error()
			l.cfg.Logger.WarnContext(ctx, "could not send the write lease deadline to the guard", "error", err)
		}
		if !over && (err != nil || o.writeLease.IsAlone()) {
			stop = timectx.AfterFunc(l.cfg.Clock, l.cfg.Timing.RenewEvery/3, "resending the guard's deadline", o.writeLease.Notify).Stop
		}
	}
}
