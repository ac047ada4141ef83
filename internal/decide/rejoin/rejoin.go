// Package rejoin decides how a node rejoins a primary: by following it, by a rewind, by a re-clone,
// or not yet. It performs no I/O; ha.Node executes the plan.
//
// The cluster uses each timeline ID only once, but a manual promotion may reuse one. Lineage is
// therefore determined from the timeline ID, the timeline's start position, and the history. A node
// follows the primary if its WAL is part of the primary's lineage, and must be rewound or re-cloned
// if it has diverged. Both destroy a copy of the data. A recorded member does that only if no
// election is open and k other members are known to have caught up with the primary.
//
// # Requirements for the caller
//
// Own must be the position of an isolated or stopped server. Remote must come from the primary
// itself, after checking its system identifier. Immediately before a Rewind or Clone, reread the
// records and durably mark the data as untrusted.
//
// # Cloning alongside the old data
//
// If the cluster cannot reach k acknowledgments without the node that must be rebuilt, that node
// may never be allowed to discard its data. It then builds a clone alongside the old data. The old
// data stays intact, and the node votes with it until the clone has passed its minimum recovery
// point, which is the source's position at the end of the copy. From then on, the node votes with
// the clone and the old data is deleted.
//
// The node keeps its incarnation. An ordinary clone starts a new one because, for a time, the node
// does not have the WAL that it had flushed. That never happens here:
//
//   - Before the minimum recovery point, the node votes with the old data, which is not modified.
//     The clone streams with a name that no setting lists, so it acknowledges nothing. The node
//     restores the old data (TakeBack) before it votes or wins, so an election finds exactly what
//     it would have found without the clone.
//   - After the minimum recovery point, the clone has everything that the source had at the end of
//     the copy. The source was the leader, so it had every commit from before its term, as its
//     election guarantees, and every commit of its own term up to that point. Any further WAL in
//     the old data was never acknowledged and no longer can be. The clone therefore has every
//     acknowledged commit that the old data has, and neither the quorum record nor the setting
//     needs to change.
//
// If the clone were a new incarnation, it would have to be added to the recorded nodes alongside
// the old one. They would then include a member that no longer exists, and no failover would be
// possible until a barrier had removed it.
//
// The clone is usable only in the term in which it was made. If that term ends before the clone has
// passed its minimum recovery point, the old data is restored and the lineages are compared again.
//
// A controller with pg.FeatureRewindBeside can rewind in place of such a clone. The same
// argument applies, but the node switches its vote before the server starts, because the rewound
// data already has all WAL up to its minimum recovery point.
package rejoin

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// View describes the local node and the primary that it should follow.
type View struct {
	HasData        bool // the node has a data directory that can be started
	Own            pg.Position
	Lineage        pg.Lineage  // the lineage of Own; zero if unknown
	Remote         pg.Lineage  // the primary's lineage
	Expected       pg.Timeline // the timeline recorded for the primary's term
	Checkpointed   pg.Timeline // the timeline in the primary's control file
	Recorded       bool        // this incarnation is a recorded node, so its copy may be needed
	MayDiscardData bool        // the primary has confirmed that enough other members have caught up
	// CanAskPrimary is true if the caller carries out the action Ask. Otherwise that plan explains
	// how to do so.
	CanAskPrimary bool
	// MustCloneAlongside is true if the primary has answered that this copy is needed, and that k
	// cannot be reached without this node's acknowledgments.
	MustCloneAlongside    bool
	AlongsideCloneProblem string // why a clone alongside the data is currently impossible, or ""
	ElectionOpen          bool
	NoRewind              string // why a rewind is impossible, or ""
	NoStream              string // why streaming is impossible even if the WAL matches, or ""
}

// Foreseen returns the lineage that a standby will have after its promotion to timeline next, given
// that it has all WAL up to end and that no more will be written. A node whose WAL is part of that
// lineage may start streaming before the promotion, and keeps streaming through it.
func Foreseen(standby pg.Lineage, next pg.Timeline, end pg.Position) (lineage pg.Lineage, known bool) {
	if standby.Timeline != end.Timeline || next <= end.Timeline {
		return pg.Lineage{}, false
	}
	history := append(slices.Clone(standby.History), pg.Switch{Timeline: end.Timeline, At: end.LSN})
	return pg.Lineage{Timeline: next, History: history}, true
}

// Action identifies what the node should do.
type Action string

const (
	Follow Action = "follow" // stream from the primary
	Rewind Action = "rewind"
	Clone  Action = "clone"
	Beside Action = "beside" // clone alongside the old data, which is kept
	Ask    Action = "ask"    // ask the primary whether this copy is needed
	Wait   Action = "wait"
)

// Plan is an action and its reason.
type Plan struct {
	Action Action
	Why    string
}

// String formats the plan for logs and tests.
func (p Plan) String() string { return string(p.Action) + ": " + p.Why }

// Decide returns how the node should rejoin the primary.
func Decide(v View) Plan {
	switch {
	case v.Remote.Timeline != v.Expected:
		return Plan{Wait, fmt.Sprintf("the primary is on timeline %d, but its term is on timeline %d", v.Remote.Timeline, v.Expected)}
	case !v.HasData:
		return Plan{Clone, "the node has no data"}
	// All local WAL must be part of the primary's history, and not just its timeline. A standby
	// that is past the fork would report positions beyond it, and so acknowledge commits that it
	// does not have.
	case v.Remote.Contains(v.Own) && v.NoStream == "" && !v.timelineIDClashes():
		return Plan{Follow, fmt.Sprintf("%s is part of timeline %d", v.Own, v.Remote.Timeline)}
	// A rewind or re-clone destroys a copy of the data that the election may need.
	case v.ElectionOpen:
		return Plan{Wait, "data cannot be discarded while an election is open"}
	// A recorded node may have one of the k+1 copies of a commit. If it destroyed that copy before
	// k other members had the commit, the next election could lose the commit.
	case v.Recorded && !v.MayDiscardData:
		return v.keepData()
	case v.NoStream != "":
		return Plan{Clone, v.NoStream}
	case v.NoRewind != "":
		return Plan{Clone, v.NoRewind}
	case v.timelineIDClashes():
		return Plan{Clone, fmt.Sprintf("the local timeline %d starts at a different position than the primary's timeline with the same ID", v.Own.Timeline)}
	case v.Checkpointed != v.Remote.Timeline:
		return Plan{Wait, fmt.Sprintf("the primary has not finished its first checkpoint on timeline %d", v.Remote.Timeline)}
	default:
		return Plan{Rewind, fmt.Sprintf("%s has diverged from timeline %d", v.Own, v.Remote.Timeline)}
	}
}

// timelineIDClashes reports whether two different promotions used the ID of the local timeline, and
// the primary descends from the other one. pg_rewind compares only the IDs, so it cannot be used.
func (v View) timelineIDClashes() bool {
	here := v.Lineage.Begin(v.Own.Timeline)
	there := v.Remote.Begin(v.Own.Timeline)
	return here != 0 && there != 0 && here != there
}

// keepData returns the plan for a node whose copy may be needed.
func (v View) keepData() Plan {
	why := v.NoStream
	if why == "" {
		why = fmt.Sprintf("%s cannot follow timeline %d", v.Own, v.Remote.Timeline)
	}
	plan := Plan{Ask, why + "; keeping this node's data until enough other members have caught up with the primary"}
	switch {
	case !v.MustCloneAlongside && !v.CanAskPrimary:
		plan.Why += "; if all members have diverged, this wait ends only if the program publishes ha.NewQuestion in Member.Rejoin, " +
			"answers with ha.Spares, and sets View.Spared"
	case !v.MustCloneAlongside:
	case v.AlongsideCloneProblem != "":
		plan.Why += "; no other node can acknowledge commits in its place, and cloning alongside the data is not possible: " + v.AlongsideCloneProblem
	default:
		plan = Plan{Beside, why + "; the cluster needs both this node's data and its acknowledgments"}
	}
	return plan
}
