package election

import (
	"math"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
)

// This file prefers the candidates that are likely to serve. It only withdraws votes or their
// eligibility, and leaves the decision to View.choose, so it cannot weaken the quorum rules.

func (v Vote) isImpaired() bool { return v.Stopped || v.Unfit != "" || v.Failed > 0 }

// handicap ranks a candidate; zero is the best. Each failure outweighs the other faults, so that
// every candidate gets an attempt.
func (v Vote) handicap() int {
	if v.Stopped {
		return math.MaxInt
	}
	return 4*v.Failed + 2*btoi(v.Unfit != "") + btoi(v.Delayed)
}

// chooseSoundest admits the candidates in the order of their handicaps until one can win.
func (v View) chooseSoundest() Plan {
	counted, missing := count(v.Recorded, v.Votes)
	v.Votes = counted
	limits := []int{0}
	for _, vote := range counted {
		if vote.MayWin && vote.HasPosition && !vote.Stopped {
			limits = append(limits, vote.handicap())
		}
	}
	slices.Sort(limits)
	limits = slices.Compact(limits)
	var plan Plan
	for _, limit := range limits {
		plan = v.chooseWithin(limit)
		if v.isPromising(plan) {
			break
		}
	}
	winner, _ := find(counted, plan.Winner)
	if awaited := v.awaited(missing); plan.Action == Name && winner.handicap() > 0 && len(awaited) > 0 {
		return wait(CodeVotesAwaited,
			"%s, but %s; waiting for the other running nodes until %s after the start of the election; missing: %s",
			plan.Why, winner.barred(), v.Deadline, names(awaited)).without(awaited)
	}
	return plan
}

// isPromising reports whether a plan is worth following although there may be another. A vote does
// not show whether its server can send WAL, so a catch-up must show progress by the deadline.
func (v View) isPromising(plan Plan) bool {
	if plan.Action != CatchUp {
		return plan.Action == Name
	}
	winner, _ := find(v.Votes, plan.Winner)
	source, _ := find(v.Votes, plan.Source)
	expired := v.isPastDeadline() || v.Stalled && source.isImpaired()
	return !expired || winner.Advancing
}

// confirm returns the result of Choose, unless that names an impaired voter from which a candidate was
// catching up. That candidate is no longer isolated, so a new election comes first.
func (v View) confirm(choice Plan) Plan {
	if winner, _ := find(v.Votes, choice.Winner); choice.Action != Name || !winner.isImpaired() {
		return choice
	}
	early := v
	early.TimeInPhase = 0
	if before := Choose(early); before.Action == CatchUp && before.Source == choice.Winner {
		return open(v, CodeStalled, before.Why+", but has received nothing")
	}
	return choice
}

// chooseWithin is like choose, but only candidates with at most the given handicap may win.
func (v View) chooseWithin(limit int) Plan {
	all := v.Votes
	v.Votes = slices.Clone(all)
	for i, vote := range all {
		v.Votes[i].MayWin = vote.MayWin && vote.handicap() <= limit
	}
	plan := v.choose()
	if stopped, blocks := stoppedBlocker(all, plan); blocks {
		plan = wait(CodeStopped, "%s is needed for its data up to %s, but %s; see its log; missing: %s",
			stopped.Member.Node, stopped.Position, stopped.barred(), names(plan.Missing)).without(plan.Missing)
	}
	// Treat the impaired voters that are ahead of all others as missing, as far as the other votes
	// permit. Only async mode may lose commits in that way, and only WAL that is out of reach.
	_, missing := count(v.Recorded, all)
	mayLose := v.Recorded.Mode == quorum.ModeAsync
	for _, ahead := range rankVotes(v.Votes) {
		// A voter whose WAL is ignored must be rewound before it can acknowledge commits.
		needed := len(v.Votes) <= v.copiesPerCommit() && v.isPromising(plan)
		if ahead.MayWin || !ahead.isImpaired() || needed {
			break
		}
		catchUpHasStalled := plan.Action == CatchUp && !v.isPromising(plan)
		walIsUnreachable := ahead.Stopped || catchUpHasStalled
		mayLose = mayLose && walIsUnreachable
		v.Votes = slices.DeleteFunc(v.Votes, func(vote Vote) bool { return vote.Member == ahead.Member })
		v.Present = slices.DeleteFunc(slices.Clone(v.Present), func(node string) bool { return node == ahead.Member.Node })
		other := v.choose()
		_, blocked := stoppedBlocker(all, other)
		leadsToWinner := !blocked && other.Action != Wait
		if leadsToWinner && (!other.Lossy || mayLose) {
			plan = other.without(missing)
		}
	}
	return plan
}

// stoppedBlocker returns the stopped voter without which a plan cannot lead to a winner.
func stoppedBlocker(votes []Vote, plan Plan) (Vote, bool) {
	lacksCandidate := plan.Code == CodeNoFailover || plan.Code == CodeDiverged
	for _, vote := range rankVotes(votes) {
		neededAsSource := vote.Member == plan.Source
		neededAsCandidate := vote.MayWin && lacksCandidate
		if vote.Stopped && (neededAsSource || neededAsCandidate) {
			return vote, true
		}
	}
	return Vote{}, false
}
