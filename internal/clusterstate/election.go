package clusterstate

import (
	"cmp"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// DefaultMaxLag is the default limit, in bytes of WAL, on the data that an automatic failover may
// lose in async mode.
const DefaultMaxLag = 1 << 20

// Election returns the current or most recent election according to the records. Fields that the
// records do not contain are left zero for the caller to fill in: Self, Pledge, ManagerIsMe,
// Promised, Overdue, TTL, MaxLag, and the delays before a new election (Held, Pause).
func Election(now stored.Cluster) election.View {
	state := now.Failover.Value
	view := election.View{
		Recorded:             now.Quorum.Value.Config,
		LeaderPresent:        now.Leader.Held(),
		LeaderHasWaivedLease: now.Quorum.Value.Deposable && !now.Maintenance.On(),
		FormerLockHolder:     now.LeaderTwin.Holder,
		ID:                   state.ID,
		Phase:                election.Phase(state.Phase),
		Electorate:           state.Electorate,
		Winner:               state.Winner,
		Votes:                Votes(now),
		QuorumHasChanged:     state.Handover == nil && state.QuorumRevision != uint64(now.Quorum.Revision),
		Handover:             state.Handover != nil,
		Stalled:              state.Cause == string(election.CodeStalled),
		HighestPromisedTerm:  now.HighestPledge(),
		Coordinator:          now.EpochManager.Holder,
		Deadline:             time.Duration(state.Deadline),
		Failed:               len(now.History.Value.Unpromoted()),
		Present:              now.Alive,
		Published:            now.PublishedBy(now.Quorum.Value.Primary),
	}
	if state.Cause == string(election.CodeMissed) { // The locks of a failed primary remain for up to a TTL.
		isPrimary := func(node string) bool { return node == view.Recorded.Primary.Node }
		view.Present = slices.DeleteFunc(slices.Clone(now.Alive), isPrimary)
	}
	if promoted := len(now.History.Value) - view.Failed; promoted > 0 {
		view.FollowsClusterPromotion = now.History.Value[promoted-1].Cause == stored.CausePromoted
	}
	if view.FollowsClusterPromotion {
		view.Required = requiredVoters(now)
		view.Peak = now.Status.Value.Peak.Position
	}
	if ManualFailover(now) {
		RequireOperator(&view, state)
	}
	for _, m := range view.Recorded.D() {
		info, ok := now.Member(m.Node)
		switch {
		case !ok:
			continue
		case info.Incarnation != m.Incarnation:
			view.Gone = append(view.Gone, m)
			continue
		case suspectsPrimaryOf(info, state.ID) && m != view.Recorded.Primary:
			view.SuspectingMembers = append(view.SuspectingMembers, m)
		}
		view.RunningNodes = append(view.RunningNodes, m)
	}
	if info, ok := now.Member(view.Recorded.Primary.Node); ok {
		view.PrimaryHasExited = info.Incarnation != view.Recorded.Primary.Incarnation ||
			info.State == string(pg.ProcessStopped) || info.State == string(pg.ProcessCrashed)
	}
	return view
}

// ManualFailover reports whether only an operator may replace the primary. It reads the
// cluster-wide setting too, because the member records expire with their agents' sessions.
func ManualFailover(now stored.Cluster) bool {
	return string(now.Config.Value.Values["failover"]) == `"manual"` ||
		slices.ContainsFunc(now.Members, func(h stored.Host) bool { return h.Value.ManualFailover })
}

// RequireOperator applies manual failover to the view of an election.
func RequireOperator(view *election.View, state stored.FailoverState) {
	if state.Open() && state.Requested {
		view.Candidate = state.Candidate
	} else {
		view.Manual = !view.FollowsClusterPromotion
	}
}

// LeaderSuspected reports whether enough quorum members suspect a leader failure to allow a
// failover before the leader's lease expires.
func LeaderSuspected(now stored.Cluster) bool {
	if !now.Leader.Held() || !now.Quorum.Value.Deposable {
		return false
	}
	return Election(now).IsMissed()
}

// Votes returns the valid votes of the current or most recent election.
func Votes(now stored.Cluster) []election.Vote {
	var votes []election.Vote
	failed := map[string]int{}
	for _, term := range now.History.Value.Unpromoted() {
		failed[term.Primary]++
	}
	for _, v := range now.ValidVotes() {
		if !v.Whole && v.Doubt == "" && v.Member == now.Quorum.Value.Primary {
			v.Doubt = "its pghad version does not report whether its disk may have lost WAL"
		}
		published, _ := now.Member(v.Member.Node)
		votes = append(votes, election.Vote{
			Advancing:   published.Incarnation == v.Member.Incarnation && published.Replayed > v.Position.LSN,
			Doubt:       v.Doubt,
			Member:      v.Member,
			Position:    v.Position,
			HasPosition: v.HasPosition,
			Priority:    v.Priority,
			MayWin:      v.MayWin,
			Delayed:     v.Delayed,
			Stopped:     v.Stopped,
			Lineage:     VoterLineage(now, v.Position.Timeline),
			Failed:      max(v.Failed, failed[v.Member.Node]),
			Unfit:       v.Unfit,
			OldestWAL:   v.OldestWAL,
		})
	}
	return votes
}

// VoterLineage returns the recorded lineage of a voter's timeline.
func VoterLineage(now stored.Cluster, timeline pg.Timeline) pg.Lineage {
	// A primary can fail before it records its switch point. The expected one is then as good,
	// because a node whose timeline starts elsewhere does not vote (see History.Unrecorded).
	history := slices.Clone(now.History.Value)
	for i, term := range history {
		history[i].SwitchAt = cmp.Or(term.SwitchAt, term.Begins)
	}
	return history.Lineage(timeline)
}

// WithWinner returns the election record updated with the plan's winner and a report of how the
// winner was chosen.
func WithWinner(now stored.Cluster, plan election.Plan) stored.FailoverState {
	state := now.Failover.Value
	recorded := now.Quorum.Value.Config
	report := &record.Report{
		Opened: state.Opened, Manager: state.Manager, Cause: state.Cause, Why: state.Reason,
		Choice: string(plan.Code), Because: plan.Why, Needed: recorded.R(),
	}
	for _, b := range election.Ballots(recorded, Votes(now), plan.Winner) {
		report.Ballots = append(report.Ballots, record.Ballot{
			Member: b.Member, Position: b.Position, Priority: b.Priority, Verdict: string(b.Verdict),
		})
	}
	state.Phase = stored.PhaseWon
	state.Winner = plan.Winner
	state.Reason = plan.Why
	state.Report = report
	return state
}

// Deposed reports whether an operator has deposed the recorded primary, and the election of its
// successor is still in progress.
func Deposed(now stored.Cluster) bool {
	state := now.Failover.Value
	return state.Phase == stored.PhaseFencing && state.Cause == string(election.CodeDeposed)
}

// CanElectWithoutPrimary reports whether the recorded members with running servers have enough votes
// for an election, and one of them may win it.
func CanElectWithoutPrimary(now stored.Cluster) bool {
	voters := 0
	eligible := false
	for _, m := range now.Quorum.Value.Members {
		info, published := recordOf(now, m)
		hasPosition := published && !isBelowMinRecoveryPoint(info)
		if hasPosition && slices.Contains(now.Alive, m.Node) {
			voters++
			eligible = eligible || !info.NoFailover
		}
	}
	return eligible && voters >= now.Quorum.Value.R()
}
