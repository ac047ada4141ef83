package election

import (
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
)

// Many fields of View and Vote have released names that predate docs/glossary.md. The decisions use
// the methods in this file instead, which have the glossary's terms. The fields' comments apply.

// The recorded quorum.

func (v View) recordedNodes() []quorum.Member { return v.Recorded.D() }
func (v View) requiredVotes() int             { return v.Recorded.R() }
func (v View) copiesPerCommit() int           { return v.Recorded.W() }
func (v View) isRecorded() bool               { return v.Recorded.InD(v.Self) }
func (v View) isRecordedPrimary() bool        { return v.Self == v.Recorded.Primary }
func (v View) quorumHasChanged() bool         { return v.Changed }

// The leader and the former primary.

func (v View) leaderHasWaivedLease() bool         { return v.Deposable }
func (v View) suspectingMembers() []quorum.Member { return v.Missed }
func (v View) formerLockHolder() string           { return v.LettingGo }
func (v View) primaryHasExited() bool             { return v.PrimaryEnded }

// Promises and promised terms.

func (v View) hasPromisedNotToVote() bool  { return v.Promised > 0 }
func (v View) promisedTerm() uint64        { return v.Pledge }
func (v View) highestPromisedTerm() uint64 { return v.HighestPledge }

// The coordinator.

func (v View) coordinator() string          { return v.Manager }
func (v View) isCoordinator() bool          { return v.ManagerIsMe }
func (v View) anotherNodeCoordinates() bool { return v.coordinator() != "" && !v.isCoordinator() }

// Time limits.

func (v View) timeInPhase() time.Duration         { return v.Overdue }
func (v View) isPastDeadline() bool               { return v.timeInPhase() > v.Deadline }
func (v View) timeSinceLastChange() time.Duration { return v.Quiet }
func (v View) lastFailoverIsTooRecent() bool      { return v.Held > 0 }
func (v View) isBackingOff() bool                 { return v.Pause > 0 }

// The voters.

func (v View) followsClusterPromotion() bool          { return v.Founding }
func (v View) mustVoteAgain() bool                    { return v.Started }
func (v View) runningNodes() []quorum.Member          { return v.There }
func (v View) agentIsRunning(m quorum.Member) bool    { return slices.Contains(v.runningNodes(), m) }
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
