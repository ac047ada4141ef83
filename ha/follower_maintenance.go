package ha

import (
	"context"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
)

// keep is the reconcile step of a non-leader in maintenance mode. It leaves the server alone and
// continues to publish the node's state.
func (f *follower) keep(ctx context.Context, v observation, why string) (time.Duration, error) {
	f.why = why
	m := v.records.Maintenance
	if v.storeErr == nil && m.Mode.Value == record.MaintenanceLeaving && m.Master.Value == f.cfg.Name && !f.mayConfirmForPrimary(v) {
		f.why += "; this node cannot confirm the end of maintenance mode because it has no data, and the primary with its name may be on another host. " +
			"Make sure that this primary is not running, stop this agent, and run pghad maintenance disable --force"
	}
	term, to, led := f.leaderOf(v)
	if !led {
		return f.cfg.Timing.Observe, nil
	}
	view, state := f.view(v, term, to), f.replica
	view.Aside = rejoin.AsideView{} // if there are two data directories, keep both
	if state.Step(view).Action == follow.Adopt {
		if err := f.continueFollowing(ctx, term, to); err != nil {
			return f.cfg.Timing.Observe, err
		}
	}
	if f.counts(v) {
		f.publisher.takeMemberLock(ctx)
		f.slots.keepSlots(ctx, v)
	} else {
		f.publisher.releaseMemberLock(ctx)
	}
	return f.cfg.Timing.Observe, nil
}

// leaderOf returns the current term and the upstream to follow if another node is the leader.
// Otherwise it returns false, which is not an error in maintenance mode.
func (f *follower) leaderOf(v observation) (followedTerm, follow.Pointed, bool) {
	if v.storeErr != nil {
		return followedTerm{}, follow.Pointed{}, false
	}
	term, err := v.currentTerm()
	if err != nil || term.Primary == f.cfg.Name {
		return followedTerm{}, follow.Pointed{}, false
	}
	to, _, err := f.chooseUpstream(v, term)
	return term, to, err == nil && !to.Upstream.IsZero()
}
