package rejoin

import "fmt"

// Aside specifies which data an incarnation votes with when it may have two data directories: a new
// clone, and the old data that is kept alongside it.
type Aside string

// The states of a node's data. Each is saved before the node acts on it.
const (
	AsideNone    Aside = ""         // there is one data directory
	AsideVote    Aside = "vote"     // the old data is kept and is used for voting
	AsideGivenUp Aside = "given up" // the clone is used for voting, and the old data must be deleted
)

// AsideView is the input of [Settle].
type AsideView struct {
	Aside Aside
	// Kept is true if an old data directory was found. It matters only if Aside is AsideNone.
	Kept bool
	// Source is the term of the primary that was cloned, or zero until the clone is known to be
	// complete. Term is the current term, or zero if there is no leader.
	Source, Term uint64
	// Next is the result of Decide for the clone, or "" if Decide was not called.
	Next Action
	// Past is true if the clone has passed its minimum recovery point.
	Past bool
}

func (v AsideView) hasOldData() bool                 { return v.Kept }
func (v AsideView) cloneTerm() uint64                { return v.Source }
func (v AsideView) passedMinimumRecoveryPoint() bool { return v.Past }

// Step is an action on the two data directories.
type Step string

// The steps. Each can be repeated after a crash, because the next observation leads to the same
// step or to the one after it.
const (
	Leave    Step = "leave"     // change nothing
	TakeBack Step = "take back" // replace the clone with the old data
	Pass     Step = "pass"      // start voting with the clone
	GiveUp   Step = "give up"   // delete the old data
)

// Turn is a step and its reason.
type Turn struct {
	Step Step
	Why  string
}

// String formats the step for logs and tests.
func (t Turn) String() string { return string(t.Step) + ": " + t.Why }

// Settle decides what to do with the clone and the old data.
func Settle(v AsideView) Turn {
	switch {
	case v.Aside == AsideGivenUp:
		return Turn{GiveUp, "the clone has passed its minimum recovery point and has replaced the old data"}
	case v.Aside == AsideNone && v.hasOldData():
		return Turn{TakeBack, "an old data directory exists, and the state of the clone is unknown"}
	case v.Aside == AsideNone:
		return Turn{Leave, "there is one data directory"}
	case v.cloneTerm() == 0:
		return Turn{TakeBack, "the clone is not known to be complete"}
	case v.Term == 0:
		return Turn{TakeBack, "there is no leader, so this node votes with its old data"}
	case v.cloneTerm() != v.Term:
		return Turn{TakeBack, fmt.Sprintf("the clone was made in term %d, but the current term is %d", v.cloneTerm(), v.Term)}
	case v.Next != "" && v.Next != Follow && v.Next != Wait:
		return Turn{TakeBack, "the clone cannot follow its source: " + string(v.Next)}
	case v.passedMinimumRecoveryPoint():
		return Turn{Pass, "the clone has passed its minimum recovery point"}
	default:
		return Turn{Leave, "the clone has not reached its minimum recovery point"}
	}
}
