package election

import (
	"math"
	"slices"
)

// waitForOperator replaces a plan that would start or complete a failover.
func waitForOperator(why string) Plan {
	return wait(CodeManual, "%s; pghad would fail over now, but failover is manual, so run pghad failover", why)
}

// chooseFormerPrimary is Choose for an election that only the recorded primary may win. The usual
// rules still decide whether it has every commit.
func (v View) chooseFormerPrimary() Plan {
	if former, _ := find(v.Votes, v.Recorded.Primary); former.Stopped {
		return waitForOperator(former.Member.Node + " " + former.barred())
	}
	v.Votes = slices.Clone(v.Votes)
	for i, vote := range v.Votes {
		if vote.Member == v.Recorded.Primary {
			v.Votes[i].Priority = math.MaxInt
		}
	}
	plan := v.choose()
	if plan.Action != Wait && plan.Winner != v.Recorded.Primary {
		return waitForOperator(plan.Winner.Node + " can replace " + v.Recorded.Primary.Node).without(plan.Missing)
	}
	return plan
}

// chooseCandidate is Choose for an election that only the operator's candidate may win. Like any
// winner, the candidate first catches up from a voter that has more WAL.
func (v View) chooseCandidate() Plan {
	v.Votes = slices.Clone(v.Votes)
	for i, vote := range v.Votes {
		v.Votes[i].MayWin = vote.MayWin && vote.Member.Node == v.Candidate
	}
	plan := v.chooseSoundest()
	if plan.Code == CodeNoFailover || plan.Action == CatchUp {
		plan.Why = "an operator chose " + v.Candidate + ", which has not voted as an eligible node with the highest WAL position yet"
	}
	return plan
}
