package ha

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// skipLead replaces a call of Lead that the caller has left out. Only Lead notices that the server
// has failed, so such a leader must not keep the lock.
func (i *Instance) skipLead(ctx context.Context) error {
	n := i.node
	if i.neglect.lead.note(true, n.cfg.Clock.Now()) < n.cfg.Timing.TTL {
		return nil
	}
	i.neglect = neglect{}
	return i.resign(ctx, "the program has not called Lead for "+n.cfg.Timing.TTL.String())
}

// neglect tracks the calls that a leader depends on, and that the caller has been leaving out.
type neglect struct{ lead, tracker, coordinator omission }

// omission is a series of iterations that lacked a call.
type omission struct {
	since    time.Time // zero if the last iteration had the call
	duration time.Duration
}

// note records an iteration, and returns the duration of the series.
func (o *omission) note(omitted bool, now time.Time) time.Duration {
	if !omitted {
		*o = omission{}
		return 0
	}
	o.since = cmp.Or(o.since, now)
	o.duration = now.Sub(o.since)
	return o.duration
}

// neglectedPiece returns an error if the caller's function has not run a piece for a TTL.
func (i *Instance) neglectedPiece() error {
	limit := i.node.cfg.Timing.TTL
	switch {
	case i.neglect.tracker.duration >= limit:
		return fmt.Errorf("%w: the function passed to Lead does not call QuorumTracker.Step, so no replica can join or leave the quorum", ErrOutOfOrder)
	case i.neglect.coordinator.duration >= limit:
		return fmt.Errorf("%w: the function passed to Lead does not call SwitchoverCoordinator.Step, so no switchover is possible", ErrOutOfOrder)
	}
	return nil
}
