package follow

import (
	"errors"
	"time"

	"github.com/pghad/pghad/internal/decide/rejoin"
)

// Leaderless is the decision input while the cluster has no working leader.
type Leaderless struct {
	Replica

	LeaderSuspected bool             // a suspected leader still holds the lock, and this node may help depose it
	WasIsolated     bool             // this node recently gave up the leadership because it could not commit
	Promised        time.Duration    // remaining time of the node's promise not to vote
	Data            bool             // the node has data, possibly incomplete
	Aside           rejoin.AsideView // as in View
	Winner          string           // the winner of the election, or ""
	Own             bool             // this node is the winner
	CanWait         bool             // as in View
	Chosen          bool             // an operator has chosen this node's data to replace all other copies
}

var errNoVote = errors.New("this node is a quorum member but has no data to vote with")

// Elect decides how the node prepares to take part in an election.
func Elect(v Leaderless) Plan {
	aside := rejoin.Settle(v.Aside)
	isHandover := v.End != nil && v.Winner != ""
	handedToSelf := isHandover && v.Own
	handedToOther := isHandover && !v.Own
	switch {
	case v.LeaderSuspected:
		return Plan{Action: Depose}
	case v.WasIsolated && !v.Chosen:
		return Plan{Action: Abstain, Why: "abstaining from the election because this node could not commit as the primary"}
	case v.Promised > 0 && !handedToSelf:
		return Plan{Action: Promised, For: v.Promised}
	// The node votes with its old data, which may have commits that the unfinished clone lacks.
	case aside.Step == rejoin.TakeBack: // deleting superseded data can wait
		return Plan{Action: RestoreOldData, Why: aside.Why}
	case !v.Data:
		return Plan{Action: Abstain, Err: errNoVote}

	// The copy may lack commits, but the operator has accepted that. It is usable if PostgreSQL can
	// make it consistent.
	case v.Chosen && v.Inconsistent && v.Server.IsStandby():
		return Plan{Action: MarkConsistent}
	case v.Chosen && v.Inconsistent && v.Server.Ended():
		return Plan{Action: StartAlone}
	case v.Chosen && v.Inconsistent:
		return Plan{Action: Wait, Why: "waiting for PostgreSQL to make the chosen copy consistent"}

	// The former primary has handed over to another node. A node that streamed from it can follow
	// the new primary directly. Any other node isolates its server now to save time later.
	case handedToOther && v.HandedOverCleanly() && v.CanWait:
		return Plan{Action: Wait, Why: "waiting for " + v.Winner + " to become the leader"}
	case handedToOther && v.CanRepoint():
		return Plan{Action: Stay}
	case handedToOther:
		return Plan{Action: StayIsolated, Isolation: v.Isolation()}

	// Even the recorded primary starts as a standby. It has no write lease, and another node may
	// have been elected in the meantime.
	case v.Server.Ended() && !v.Inconsistent:
		return Plan{Action: StartAlone}
	default:
		return Plan{Action: Vote}
	}
}

// Unattached is the decision input for a node with no leader to follow and no election to take part
// in.
type Unattached struct {
	Replica

	NoStore bool // the store is unavailable
	OldData bool // the node votes with its pre-clone data; see rejoin.AsideVote
}

// ServeReads keeps a standby running so that clients can read. A clone that has not reached its
// minimum recovery point stays stopped, because it needs its source to become consistent.
func ServeReads(v Unattached) Plan {
	switch {
	case v.Stateless && !v.NoStore: // an operator can select the data only if it has an incarnation
		return Plan{Action: NewIncarnation, Why: "the node has data but no saved state"}
	case !v.Server.Ended():
		return Plan{Action: Wait}
	// Resume following the primary of the promised term, as before the server exited.
	case v.NoStore && v.Current.Term != 0 && v.Current.Term == v.PromisedTerm:
		return Plan{Action: StartAgain, To: v.Current}
	case v.Inconsistent || v.OldData:
		return Plan{Action: Wait}
	default:
		return Plan{Action: StartAlone}
	}
}
