package lead

import (
	"cmp"
	"fmt"
	"time"

	"github.com/pghad/pghad/pg"
)

// stage identifies how far a leader has come on its way to accepting writes.
type stage struct {
	generation uint64
	process    pg.Process
	role       pg.Role
	switched   bool
}

// blockage tracks a leader that does not accept writes and does not get any closer.
type blockage struct {
	stage stage
	since time.Time // zero while the leader serves or makes progress
}

// requireProgress replaces a plan with a resignation if the leader has been at the same stage for a
// TTL without accepting writes. The cause does not matter: any action can keep failing, for example
// on a read-only disk, while the lock is still being renewed.
func (s *State) requireProgress(v View, plan Plan) Plan {
	server := v.Server
	b := &s.blocked
	switch {
	case plan.Action == Resign, plan.Action == Concede, plan.Action == StepDown:
		return plan
	case !s.mustMakeProgress(v):
		*b = blockage{}
		return plan
	}
	current := stage{server.Generation, server.Process, server.Role, v.Switched}
	if b.since.IsZero() || current != b.stage {
		*b = blockage{stage: current, since: v.Now}
	}
	if v.Now.Sub(b.since) < v.Timing.TTL {
		return plan
	}
	why := cmp.Or(plan.Why, fmt.Sprintf("the step %q has not succeeded", plan.Action))
	return Plan{
		Action: Resign, Why: fmt.Sprintf("not accepting writes, and no progress for %s: %s", v.Timing.TTL, why),
		Abstain: v.OthersCanElect, // its own vote would win, and it would be blocked again
	}
}

// mustMakeProgress reports whether the time limit of requireProgress applies to the leader.
func (s *State) mustMakeProgress(v View) bool {
	switch {
	case v.servesClients():
		return false
	case v.Maintenance:
		return false // No election may start.
	case v.Suspended, v.Recovery.Runs, s.isUnobserved(v.Server):
		return false // Each of these states has its own limit.
	case s.awaitsMembers(v):
		return false
	case v.storeIsDown():
		enoughToTakeOver := max(v.Quorum.R(), v.Quorum.W())
		return len(v.Quorum.Members) >= enoughToTakeOver
	default:
		return true
	}
}

// awaitsMembers reports whether only the members keep the primary from accepting connections.
// Replacement then decides. They follow only after the switch point has been recorded.
func (s *State) awaitsMembers(v View) bool {
	hasNoStepLeft := v.Switched || v.storeIsDown()
	return v.Server.IsPrimary() && hasNoStepLeft && s.closed(v) != ""
}

func (v View) storeIsDown() bool { return v.StoreErr != "" && !v.Unsaved }

// MayRenew reports whether the leader may renew its lock. A leader whose commits are stalled and
// that cannot read the store would never learn that another node can replace it. Without the lock,
// it depends on the promises of the members, which then make that decision.
func (s *State) MayRenew(v View) bool {
	return !v.storeIsDown() || v.Maintenance || s.Stalled(v.Now) < v.Timing.TTL/2
}
