package follow

import (
	"fmt"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// Primary is the primary of a standby cluster's source.
type Primary struct {
	Upstream pg.Upstream
	Remote   pg.Remote
	Err      error // set if no server of the source cluster responded
}

// excludes reports whether the source has a primary whose history lacks a position.
func (p *Primary) excludes(at pg.Position) bool {
	return p.Err == nil && !p.Remote.Standby && !p.Remote.Lineage.Contains(at)
}

// StepStandby is the equivalent of Step in a standby cluster. The node streams from a server of the
// source cluster or from the standby leader. There are no terms, and no election depends on the
// node's data.
func (s *State) StepStandby(v View) Plan { return v.withArguments(s.stepStandby(v)) }

func (s *State) stepStandby(v View) Plan {
	oldData, oldDataIsDue := v.settleOldData()
	mayReconnect := v.Server.Upstream != "" && !v.Server.Streams()
	needsIsolation := v.Server.Ended() || mayReconnect
	switch {
	// Finish a clone that began before the cluster was demoted, so that only one data directory
	// remains.
	case oldDataIsDue:
		return oldData
	case v.Stateless:
		return Plan{Action: NewIncarnation, Why: "the node has data but no saved state"}
	case v.Untouched:
		return Plan{Action: ReuseData}
	case v.MinRecoveryPoint != (pg.Position{}):
		return Plan{Action: MarkConsistent}

	// Start the server so that clients can read. A running server must not reconnect by itself,
	// because a different server may appear at the address of its upstream.
	case v.Upstream.IsZero() && v.Data == role.DataPresent && needsIsolation:
		return Plan{Action: StayIsolated, Why: v.Why}
	case v.Upstream.IsZero():
		return Plan{Action: Wait, Why: v.Why, Err: v.Unknown}
	case v.Data != role.DataPresent:
		return s.copy(v, Plan{Action: Clone, Why: "the node has no data"})
	case v.CloneRequested:
		return s.copy(v, Plan{Action: Clone, Why: "an operator requested a re-clone"})
	case v.isPreserved():
		return v.stayPreserved()
	case v.Current == v.Target():
		if plan := s.keep(v); plan.Action != Preserve || !v.GivenUp {
			return plan
		}
		return Plan{Action: ClearUpstream} // the next comparison leads to a re-clone
	// The agent was restarted.
	case v.streamsFromUpstream() && v.Server.Receiver.Slot == v.Upstream.Slot:
		return Plan{Action: Adopt}
	case v.Isolated == nil:
		return Plan{Action: Isolate}
	case v.RemoteErr != nil:
		return Plan{Action: Wait, Err: v.RemoteErr}
	case v.Remote == nil:
		return Plan{Action: Identify}
	case s.shouldCheckStream(v):
		return Plan{Action: CheckStream}
	}

	switch plan, found := v.verify(); {
	case plan.Action == Preserve && v.GivenUp:
		return s.copy(v, Plan{Action: Clone, Why: plan.Why})
	case plan.Action == Preserve: // the server has not connected, so the right upstream can still continue its WAL
		return Plan{Action: Hold, Why: plan.Why}
	case found:
		return plan
	case v.upstreamIsBehind(): // its WAL cannot be compared yet, and would overwrite the local WAL
		return Plan{Action: Wait, Why: fmt.Sprintf("%s has not reached this node's position %s yet", v.Upstream.Address(), v.Holds())}
	}
	remote := v.Remote
	own := v.Isolated
	view := rejoin.View{
		HasData:      true,
		Remote:       remote.Lineage,
		Expected:     remote.Lineage.Timeline,
		Checkpointed: remote.CheckpointTimeline,
		NoRewind:     s.NoRewind,
		NoStream:     s.Unusable,
	}
	if remote.Standby { // a rewind would use the source's primary instead
		view.Checkpointed = remote.Lineage.Timeline
	}
	if view.NoStream == "" {
		if own.Err != nil {
			return Plan{Action: Wait, Err: own.Err}
		}
		view.Own = own.Own
		view.Lineage = own.Lineage
	}
	plan := s.decideWithStream(v, &view)
	upstreamLags := remote.Standby && own.Own.Timeline > remote.Lineage.Timeline
	mayStreamLater := view.NoStream == "" && upstreamLags
	switch {
	case plan.Action == rejoin.Follow:
		return Plan{Action: SetUpstream}
	case mayStreamLater && v.Primary == nil:
		return Plan{Action: FindPrimary}
	// A demoted cluster can be on a higher timeline that its source will never reach.
	case mayStreamLater && !v.Primary.excludes(own.Own):
		return Plan{Action: Wait, Why: fmt.Sprintf("%s has not reached this node's timeline %d yet", v.Upstream.Address(), own.Own.Timeline)}
	case plan.Action != rejoin.Rewind || !remote.Standby:
		return s.copy(v, Plan{Action: Action(plan.Action), Why: plan.Why})
	case v.Primary == nil:
		return Plan{Action: FindPrimary}
	case v.Primary.Err != nil:
		return Plan{Action: Wait, Err: fmt.Errorf("%s: %w", plan.Why, v.Primary.Err)}
	case v.Primary.Remote.Standby || v.Primary.Remote.CheckpointTimeline != v.Primary.Remote.Lineage.Timeline:
		return Plan{Action: Wait, Why: plan.Why + ": waiting for a primary in the source cluster to rewind from"}
	default:
		return s.copy(v, Plan{Action: Rewind, Why: plan.Why, To: Target{v.Term, v.UpstreamNode, v.Primary.Upstream}})
	}
}
