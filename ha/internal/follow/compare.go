package follow

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// Source tracks the node that this node is configured to stream from instead of the leader (the
// replicatefrom tag).
type Source struct {
	Name    string
	Term    uint64
	Usable  bool      // the latest assessment
	Since   time.Time // when that assessment last changed
	Refused string    // why the last attempt to use the source failed, or ""
	At      time.Time // when that attempt was made
}

// refuse records that the source could not be used. It returns false if the upstream is the leader
// itself.
func (s *State) refuse(v View, why string) bool {
	if v.UpstreamNode == v.Leader {
		return false
	}
	s.Source.Refused = why
	s.Source.At = v.Now
	return true
}

// compare decides how the node rejoins an upstream that may lack some of the local WAL. It compares
// the local WAL position and timeline history with the upstream's history.
func (s *State) compare(v View) Plan {
	switch {
	case v.Isolated == nil:
		return Plan{Action: Isolate}
	case v.RemoteErr != nil:
		s.refuse(v, v.RemoteErr.Error())
		return Plan{Action: Wait, Err: v.RemoteErr}
	case v.Remote == nil:
		return Plan{Action: Identify}
	case v.Data == role.DataPresent && s.shouldCheckStream(v):
		return Plan{Action: CheckStream}
	}
	// A node that voted for this leader was compared with it in the election, and clients are waiting
	// for it to stream. Its connection is verified later.
	voted := v.promisedThisTerm() && v.Holds().Timeline < v.Timeline
	if !voted {
		if plan, found := v.verify(); found {
			return plan
		}
	}
	remote := v.Remote.Lineage
	promoted := !v.Remote.Standby || v.UpstreamNode != v.Leader
	// After a switchover, the switch point of the new timeline is known in advance, and clients are
	// waiting for a member to stream. The node may therefore follow before the promotion. Any other
	// action must wait for it.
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
	if plan.Action == rejoin.Follow && v.isUnqueryableCopy() {
		return Plan{Action: Start} // the clone cannot become consistent without its source
	}
	if plan.Action == rejoin.Follow {
		return Plan{Action: SetUpstream}
	}
	if s.refuse(v, plan.Why) {
		return Plan{Action: Wait} // the next step compares with the leader instead
	}
	v.Aside.Next = plan.Action
	if oldData, due := v.settleOldData(); due {
		return oldData
	}
	// The data is usable, so a requested re-clone waits until the request times out.
	serverIsNeeded := v.CommitsWait && !v.Server.Ended()
	if plan.Action == rejoin.Beside && v.CloneRequested && serverIsNeeded {
		plan.Action = rejoin.Wait
	}
	return s.copy(v, Plan{Action: Action(plan.Action), Why: plan.Why})
}

// shouldCheckStream reports whether earlier failures to stream must be diagnosed before the node
// decides how to rejoin.
func (s *State) shouldCheckStream(v View) bool {
	if v.Diagnosis != nil || s.Unusable != "" {
		return false
	}
	return v.Holds().LSN > 0 && s.Stream.Suspect()
}

// decide compares the local WAL with the upstream's lineage.
func (s *State) decide(v View, remote pg.Lineage) (rejoin.Plan, error) {
	view := rejoin.View{
		HasData:               v.Data == role.DataPresent,
		Remote:                remote,
		Expected:              v.Timeline,
		Checkpointed:          v.Remote.CheckpointTimeline,
		Recorded:              v.Recorded,
		NoRewind:              s.NoRewind,
		ElectionOpen:          v.ElectionOpen,
		MayDiscardData:        v.MayDiscard,
		MustCloneAlongside:    v.Beside,
		AlongsideCloneProblem: s.Copies.Beside.Reason(v.Now),
		CanAskPrimary:         true,
	}
	if v.Witness {
		view.NoRewind = "the witness has WAL that is not part of the primary's history"
	}
	if v.Inconsistent { // an inconsistent clone does not count as a copy
		view.Recorded = false
		view.NoRewind = "the copy has not reached its minimum recovery point"
	}
	if s.Unusable != "" {
		view.NoStream = s.Unusable
		return rejoin.Decide(view), nil
	}
	switch {
	case !view.HasData:
	case !v.isUnqueryableCopy():
		if v.Isolated.Err != nil {
			return rejoin.Plan{}, v.Isolated.Err
		}
		view.Own = v.Isolated.Own
		view.Lineage = v.Isolated.Lineage
	case v.Aside.Source == v.Term:
		view.Own = v.Holds() // any later WAL was streamed from this same leader
	default:
		// The server cannot be queried, so it is unknown how much WAL it received from another
		// leader.
		return rejoin.Plan{Action: rejoin.Clone, Why: "the copy has not reached its minimum recovery point, and its source is no longer the primary"}, nil
	}
	// The data files may contain changes from the lost WAL, which neither streaming nor pg_rewind
	// would undo.
	if view.HasData && !v.Inconsistent && lostWAL(v.Crashed, view.Own, remote) {
		view.NoStream = fmt.Sprintf("this node lost WAL when it crashed as the primary (recovery ended at %s), so its data cannot be rewound", view.Own)
	}
	if v.CloneRequested {
		view.NoStream = "an operator requested a re-clone"
	}
	if t := v.DivergedTimeline; t != 0 && (remote.Timeline == t || remote.History.Has(t)) {
		view.NoStream = fmt.Sprintf("the local timeline %d was not started by the cluster and differs from the primary's timeline %d", t, t)
	}
	plan := s.decideWithStream(v, &view)
	if plan.Action != rejoin.Beside || !v.RewindsAlongside {
		return plan, nil
	}
	// The old data must be kept. Apart from that, the usual rules choose between a rewind and a clone.
	view.MayDiscardData = true
	switch usual := rejoin.Decide(view); usual.Action {
	case rejoin.Rewind:
		plan.Action = rejoin.Action(RewindAlongside)
	case rejoin.Wait:
		plan = usual
	default:
	}
	return plan, nil
}
