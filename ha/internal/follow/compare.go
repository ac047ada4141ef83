package follow

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// Source is what the node knows of the node that it is to stream from in place of the leader (the tag
// replicatefrom).
type Source struct {
	Name    string
	Term    uint64
	Usable  bool      // as last judged
	Since   time.Time // it was first judged so
	Refused string    // why it could not be used when that was tried, "" if it could
	At      time.Time // when that was
}

// refuse remembers that the source could not be used. It reports whether the node was about to use one
// that is not the leader itself.
func (s *State) refuse(v View, why string) bool {
	if v.Aim == v.Leader {
		return false
	}
	s.Source.Refused, s.Source.At = why, v.Now
	return true
}

// compare says how the node comes back to an upstream that may not hold all that its own server does: it
// compares the end of that, and how it came there, with the history of the upstream.
func (s *State) compare(v View) Plan {
	switch {
	case v.Isolated == nil:
		return Plan{Action: Isolate}
	case v.Ahead && v.Data == role.DataPresent && !v.Ordered:
		return Plan{Action: Wait, Err: errAhead}
	case v.RemoteErr != nil:
		s.refuse(v, v.RemoteErr.Error())
		return Plan{Action: Wait, Err: v.RemoteErr}
	case v.Remote == nil:
		return Plan{Action: Identify}
	case v.aheadOfPrimary():
		return Plan{Action: Preserve, Why: fmt.Sprintf("this standby has WAL up to %s, but the primary only up to %s", v.Isolated.Own, v.Remote.Flushed)}
	case !v.Checked && s.Unusable == "" && v.Data == role.DataPresent && v.Holds().LSN > 0 && s.Stream.Suspect():
		return Plan{Action: CheckStream}
	}
	remote, promoted := v.Remote.Lineage, !v.Remote.Standby || v.Aim != v.Leader
	// After a switchover it is known where the leader's timeline will begin, and clients wait for a member
	// that streams from it. Everything but that waits for the promotion.
	known := promoted
	if !promoted && v.End != nil {
		remote, known = rejoin.Foreseen(remote, v.Timeline, v.End.Position)
	}
	plan := rejoin.Plan{Action: rejoin.Wait}
	if known {
		var err error
		if plan, err = s.decide(v, remote); err != nil {
			s.refuse(v, err.Error())
			return Plan{Action: Wait, Err: err}
		}
	}
	if !promoted && plan.Action != rejoin.Follow {
		plan = rejoin.Plan{Action: rejoin.Wait, Why: v.Leader + " is not promoted yet"}
	}
	if plan.Action == rejoin.Follow && v.BelowFloor && !v.Server.IsStandby() {
		return Plan{Action: Start} // it cannot be opened without its source
	}
	if plan.Action == rejoin.Follow {
		return Plan{Action: Point}
	}
	if s.refuse(v, plan.Why) {
		return Plan{Action: Wait} // the leader is compared with instead
	}
	v.Aside.Next = plan.Action
	if aside := rejoin.Settle(v.Aside); aside.Step == rejoin.TakeBack || aside.Step == rejoin.GiveUp {
		return Plan{Action: Action(aside.Step), Why: aside.Why}
	}
	if plan.Action == rejoin.Beside && v.Ordered { // the data that it has is good: it waits, and the order is given up after a time
		plan.Action = rejoin.Wait
	}
	return s.copy(v, Plan{Action: Action(plan.Action), Why: plan.Why})
}

// decide compares what the server holds with the lineage of its upstream.
func (s *State) decide(v View, remote pg.Lineage) (rejoin.Plan, error) {
	view := rejoin.View{
		HasData: v.Data == role.DataPresent, Remote: remote, Expected: v.Timeline, Checkpointed: v.Remote.CheckpointTimeline,
		Recorded: v.Recorded, NoRewind: s.NoRewind, ElectionOpen: v.ElectionOpen, Spared: v.Spared, Beside: v.Beside, NoBeside: s.Copies.Beside.Reason(v.Now),
	}
	if v.BelowFloor { // what it holds is not counted
		view.Recorded, view.NoRewind = false, "the copy is below its floor"
	}
	if s.Unusable != "" {
		view.NoStream = s.Unusable
		return rejoin.Decide(view), nil
	}
	switch {
	case !view.HasData:
	case !v.BelowFloor || v.Server.IsStandby():
		if v.Isolated.Err != nil {
			return rejoin.Plan{}, v.Isolated.Err
		}
		view.Own, view.Lineage = v.Isolated.Own, v.Isolated.Lineage
	case v.Aside.Source == v.Term:
		view.Own = v.Holds() // what it may hold beyond was streamed from this very leader
	default:
		// It cannot be opened, so it is not known how far it had come with another leader.
		return rejoin.Plan{Action: rejoin.Clone, Why: "the copy is below its floor and its source is gone"}, nil
	}
	if view.HasData {
		view.NoStream = s.NoStream(v)
	}
	if view.HasData && !v.BelowFloor && lostWAL(v.Crashed, view.Own, remote) {
		view.NoStream = fmt.Sprintf("this node lost WAL when it crashed as the primary (recovery ended at %s), so its data cannot be rewound", view.Own)
	}
	if v.Ordered {
		view.NoStream = "an operator has asked for a new copy"
	}
	if t := v.Strayed; t != 0 && (remote.Timeline == t || remote.History.Has(t)) {
		view.NoStream = fmt.Sprintf("the timeline %d of this data was not begun by the cluster, and the primary's timeline %d is another one", t, t)
	}
	return rejoin.Decide(view), nil
}
