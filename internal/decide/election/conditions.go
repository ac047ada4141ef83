package election

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
)

// This file names the conditions that the decisions derive from a View.

func (v View) recordedNodes() []quorum.Member { return v.Recorded.D() }
func (v View) requiredVotes() int             { return v.Recorded.R() }
func (v View) copiesPerCommit() int           { return v.Recorded.W() }
func (v View) isRecorded() bool               { return v.Recorded.InD(v.Self) }
func (v View) isRecordedPrimary() bool        { return v.Self == v.Recorded.Primary }

func (v View) hasPromisedNotToVote() bool { return v.Promised > 0 }

func (v View) anotherNodeCoordinates() bool { return v.Coordinator != "" && !v.IsCoordinator }

func (v View) isPastDeadline() bool          { return v.TimeInPhase > v.Deadline }
func (v View) lastFailoverIsTooRecent() bool { return v.Held > 0 }
func (v View) isBackingOff() bool            { return v.Pause > 0 }

func (v View) agentIsRunning(m quorum.Member) bool    { return slices.Contains(v.RunningNodes, m) }
func (v View) hasNewIncarnation(m quorum.Member) bool { return slices.Contains(v.Gone, m) }

func (v View) hasVoted() bool {
	_, voted := find(v.Votes, v.Self)
	return voted
}

// withoutReplaced returns the members whose names no new incarnation has taken.
func (v View) withoutReplaced(members []quorum.Member) []quorum.Member {
	return slices.DeleteFunc(slices.Clone(members), v.hasNewIncarnation)
}

func (v Vote) isDoubtful() bool { return v.Doubt != "" }
