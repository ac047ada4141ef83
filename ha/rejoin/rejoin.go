// Package rejoin decides how a node comes back to a primary: follow it, rewind
// to it, copy it anew, or wait. It is pure; ha.Node carries it out.
//
// The cluster uses a timeline number once, and people who promote a server by hand may use it
// again. So lineage is decided by number, by where a timeline begins, and by history: a node
// follows when the WAL that it holds is part of the
// primary's lineage, and must be rewound or copied when it has diverged. Both
// destroy a copy of the data. A recorded life does that only when no election
// is open and k other members are known to hold what the primary holds.
//
// # The caller's duties
//
// Own is the position of a server that is fenced or stopped, not of one that streams.
// Remote was asked of the primary itself, whose system identifier is the cluster's. Right
// before a Rewind or Clone the records are read again, and it is durable that the data is
// not to be trusted.
//
// # The copy beside the data
//
// Where that cannot be, because the life that would have to be rebuilt is the only
// one left whose acknowledgements could reach k, it is copied beside its data. The
// old data is kept whole and stays what the life votes with, until the copy has
// passed its floor: the position of the source when the copy ended. From then on
// the copy is the vote, and the old data is given up for good.
//
// The life does not end by that: it is a rewind that destroys nothing before it
// needs to, and not the beginning of another life, as a clone is. A clone ends a life
// because there is a time at which what that life had flushed lies nowhere on its node;
// here there is none:
//
//   - Until the floor is passed the vote is the old data. Nothing is written to it,
//     the copy streams under a name that no setting lists, and acknowledges nothing.
//     Before the node votes or may win it puts the old data back (TakeBack): what an
//     election finds on it is what it would have found without the copy.
//   - Past its floor the copy holds all that the source held when the copy ended. The
//     source led then: it holds whatever was acknowledged before its term,
//     since R votes or that of the recorded primary have elected it, and whatever was
//     acknowledged in its term up to the floor. What the old data holds beyond that was
//     never acknowledged, nor can it be any more. So for each acknowledged commit
//     that the old data holds, the copy holds it too: the record goes on counting on as
//     many copies as before, and neither D nor a setting has to change.
//
// Were the copy another life, it would have to be added to D beside the first one; D
// would be larger by a member that is nowhere, and the primary could not be lost before
// a barrier has removed that, although everything is on the copy.
//
// The copy needs its source: it is of use only in the term in which it was made.
// Whatever ends that term before the floor has been passed brings the old data back,
// and the lineages are compared anew.
package rejoin

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// View is what a node knows of itself and of the primary it is to follow.
type View struct {
	HasData      bool // a data directory that can be started
	Own          pg.Position
	Lineage      pg.Lineage  // of Own, zero if it is not known
	Remote       pg.Lineage  // of the primary
	Expected     pg.Timeline // the timeline recorded for the primary's term
	Checkpointed pg.Timeline // the timeline in the primary's control file
	Recorded     bool        // this very life is one of D: its copy may be needed
	Spared       bool        // the primary has said that enough other members hold what it holds
	// Beside: the primary has said that the copy is needed, and that k cannot be
	// reached without this node's acknowledgements.
	Beside       bool
	NoBeside     string // why a copy beside the data is impossible for now, "" if it is not known to be
	ElectionOpen bool
	NoRewind     string // why a rewind is impossible, "" if it is not known to be
	NoStream     string // why following is impossible although the WAL fits, "" if it is not known to be
}

// Foreseen is the lineage that a standby will have once it is promoted to next, where it is
// known to hold all WAL up to end, and that nothing is written after it any more. A node
// whose WAL is part of that may stream from it before: the stream goes on through the
// promotion.
func Foreseen(standby pg.Lineage, next pg.Timeline, end pg.Position) (lineage pg.Lineage, known bool) {
	if standby.Timeline != end.Timeline || next <= end.Timeline {
		return pg.Lineage{}, false
	}
	history := append(slices.Clone(standby.History), pg.Switch{Timeline: end.Timeline, At: end.LSN})
	return pg.Lineage{Timeline: next, History: history}, true
}

// Action is what to do.
type Action string

const (
	Follow Action = "follow" // stream from the primary
	Rewind Action = "rewind"
	Clone  Action = "clone"
	Beside Action = "beside" // copy anew beside the data, which is kept
	Ask    Action = "ask"    // ask the primary whether this copy is needed
	Wait   Action = "wait"
)

// Plan is the action and why.
type Plan struct {
	Action Action
	Why    string
}

// String is for people and tests.
func (p Plan) String() string { return string(p.Action) + ": " + p.Why }

// Decide says how the node comes back.
func Decide(v View) Plan {
	switch {
	case v.Remote.Timeline != v.Expected:
		return Plan{Wait, fmt.Sprintf("the primary is on timeline %d and its term's is %d", v.Remote.Timeline, v.Expected)}
	case !v.HasData:
		return Plan{Clone, "the node has no data"}
	case v.Remote.Contains(v.Own) && v.NoStream == "" && !v.clashes():
		return Plan{Follow, fmt.Sprintf("%s is part of timeline %d", v.Own, v.Remote.Timeline)}
	case v.ElectionOpen:
		return Plan{Wait, "an election is open: nothing may be destroyed"}
	case v.Recorded && !v.Spared:
		return v.needed()
	case v.NoStream != "":
		return Plan{Clone, v.NoStream}
	case v.NoRewind != "":
		return Plan{Clone, v.NoRewind}
	case v.clashes():
		return Plan{Clone, fmt.Sprintf("timeline %d of this data began elsewhere than the primary's timeline of that number", v.Own.Timeline)}
	case v.Checkpointed != v.Remote.Timeline:
		return Plan{Wait, fmt.Sprintf("the primary has not finished its first checkpoint on timeline %d", v.Remote.Timeline)}
	default:
		return Plan{Rewind, fmt.Sprintf("%s has diverged from timeline %d", v.Own, v.Remote.Timeline)}
	}
}

// clashes reports whether two promotions have taken the number of the timeline that this data
// is on, and the primary has the other one. pg_rewind goes by the number.
func (v View) clashes() bool {
	here, there := v.Lineage.Begin(v.Own.Timeline), v.Remote.Begin(v.Own.Timeline)
	return here != 0 && there != 0 && here != there
}

// needed is the plan of a life whose copy may be needed.
func (v View) needed() Plan {
	why := v.NoStream
	if why == "" {
		why = fmt.Sprintf("%s cannot follow timeline %d", v.Own, v.Remote.Timeline)
	}
	plan := Plan{Ask, why + ", and the data of this node may be needed: it is kept until enough other members hold what the primary holds"}
	switch {
	case !v.Beside:
	case v.NoBeside != "":
		plan.Why += "; no other can acknowledge in its place, and a copy beside it is not possible: " + v.NoBeside
	default:
		plan = Plan{Beside, why + ", its copy is needed, and so are its acknowledgements"}
	}
	return plan
}
