package follow

import (
	"fmt"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// Isolation is the way to stop a server from receiving WAL, so that its position is final.
type Isolation string

// The ways to isolate a server.
const (
	NoData        Isolation = "nothing to isolate"
	Disconnect    Isolation = "disconnect the standby"
	StartIsolated Isolation = "start without an upstream"
	StopServer    Isolation = "stop the server"
)

// Isolation returns the way to isolate the server in its current state.
func (r Replica) Isolation() Isolation {
	switch {
	case !r.Present || r.Creating:
		return NoData
	case !r.HasPosition(): // a copy cannot become consistent without its source
		return StopServer
	case r.Server.Ended():
		return StartIsolated
	default:
		return Disconnect
	}
}

// HasPosition reports whether the server can be queried for its WAL position once it is isolated.
func (r Replica) HasPosition() bool { return r.Present && !r.isUnqueryableCopy() }

// isUnqueryableCopy reports whether the data is a copy that has not reached its minimum recovery
// point, and whose server does not respond as a standby. The end of its WAL is then unknown.
func (r Replica) isUnqueryableCopy() bool { return r.Inconsistent && !r.Server.IsStandby() }

// Eligible reports whether the node can count toward the quorum: it is streaming in the current
// term, has passed its minimum recovery point, and is not a cascading standby.
func (r Replica) Eligible() bool {
	// An inconsistent clone could acknowledge commits that it does not have. PostgreSQL never
	// counts the acknowledgments of a cascading standby, so commits could wait for it forever.
	return r.streamsInCurrentTerm() &&
		!r.Inconsistent && !r.Cascades
}

// streamsInCurrentTerm reports whether the server streams from an upstream that was set in the term
// of the newest election.
func (r Replica) streamsInCurrentTerm() bool {
	streams := r.Server.IsStandby() && r.Server.Streams()
	return streams && r.Current.Term != 0 && r.Current.Term == r.Election
}

// ClientsWait reports whether clients are waiting for the node to perform the given action: to
// vote, to open client access, or to follow the target of a switchover.
func (r Replica) ClientsWait(action role.Action, noStore bool) bool {
	switch action {
	case role.Elect:
		return r.Server.IsStandby() || r.HandedOverCleanly()
	case role.Lead:
		return !noStore && (!r.Server.IsPrimary() || !r.Server.GateOpen)
	case role.Follow:
		return r.CanRepoint() || r.HandedOverCleanly()
	default:
		return false
	}
}

// Following is the decision input for a replica whose plan is Keep.
type Following struct {
	Replica

	Saved      pg.Timeline    // the timeline of the WAL position in the node's saved state
	Sync       pg.SyncSetting // the value of synchronous_standby_names that a promotion would need
	K          int            // the number of acknowledgments that a commit needs
	TakingOver bool           // the primary is being stopped for a switchover to this node
}

// Routine is the work of a replica that is streaming or about to stream.
type Routine struct {
	Connected bool // the server streams from its upstream, so the last copy, if any, works
	Eligible  bool // see Replica.Eligible
	// Save, unless it is zero, is the first position observed on a new timeline. Saving it lets the
	// node detect the loss of the timeline's history file. Without that file, the server would
	// restart at the end of the previous timeline and lack the WAL that it has acknowledged since.
	Save pg.Position
	// PresetSync applies Following.Sync now, which saves a reload after an election.
	PresetSync bool
	// Client access is normally open on a streaming standby. If k > 1, the target of a switchover
	// closes it in advance, because the promotion would otherwise have to do that first.
	OpenAccess, CloseAccess bool
}

// Maintain returns the routine work that is due.
func Maintain(v Following) Routine {
	r := Routine{Connected: v.Server.StreamsFrom(v.Current.Upstream), Eligible: v.Eligible()}
	// The received WAL may end in a partial record; see pg.Controller.Position. If that is the
	// first record of a timeline, the node's position is still on the previous one.
	held := v.Server.Held()
	held.LSN = min(held.LSN, v.Server.Replayed)
	if r.Eligible && held.Timeline > v.Saved && held.LSN > v.Server.Lineage.Begin(held.Timeline) {
		r.Save = held
	}
	r.PresetSync = r.Eligible && !v.TakingOver && !v.Server.Sync.Equal(v.Sync)
	if v.Server.Streams() && !v.Server.NoSessions {
		accessIsOpen := v.Server.GateOpen
		shouldBeClosed := v.TakingOver && v.K > 1
		r.OpenAccess = !accessIsOpen && !shouldBeClosed
		r.CloseAccess = accessIsOpen && shouldBeClosed
	}
	return r
}

// Promising is the input for deciding whether the node may promise its primary not to vote.
type Promising struct {
	Server       pg.Status
	Name         string // the application name with which this node streams
	Following    uint64 // the term of the server's upstream; zero if this agent has not set one
	Inconsistent bool   // as in Replica

	PromisedTerm  uint64
	PromisedNonce string
	PromisedSelf  bool // the node chose that term itself

	NoStore    bool // the store is unavailable
	Stale      bool // the store is behind the records that the nodes have seen
	Unreadable bool // some records could not be decoded

	// These fields describe the newest election in the store.
	Election    uint64
	Nonce       string
	Phase       string
	Open        bool
	Taken       bool // the winner has become the leader
	Replaceable bool // the leader lock is free, and the standbys could commit without the primary
}

// RefusePromise returns the reason why the node must refuse a promise not to vote, or "" if it may.
func RefusePromise(v Promising) string {
	showsOnlyPastElection := !v.Unreadable && !v.Open && v.Election < v.PromisedTerm
	switch {
	case !v.Server.IsStandby() || v.Inconsistent || !v.followsPromisedTerm():
		return "this node is not following a primary"
	// A stale store that shows no open election is treated as unavailable. The node neither
	// isolates its standby nor votes, so it can keep giving promises.
	case v.NoStore, v.Stale && showsOnlyPastElection:
		return ""
	// A new promise would keep this node from voting in that election.
	case v.Election != v.PromisedTerm || v.Nonce != v.PromisedNonce || !v.Taken:
		return fmt.Sprintf("this node sees election %d (%s)", v.Election, v.Phase)
	// A primary that cannot reach the store does not learn that it should hand over.
	case v.Replaceable && !v.Stale:
		return "the standbys cannot reach the primary's server"
	default:
		return ""
	}
}

// followsPromisedTerm reports whether the server follows the primary of the node's promised term.
func (v Promising) followsPromisedTerm() bool {
	if v.Following != 0 {
		return v.Following == v.PromisedTerm
	}
	// If the agent restarted while the store is unavailable, a server that streams with this
	// node's name follows the primary of the promised term. That is sound because a node never
	// streams from a primary of an older term, and stops streaming when it votes.
	promisedAnotherNode := v.PromisedTerm > 0 && !v.PromisedSelf
	streamsWithOwnName := v.Server.Streams() && StreamsAs(v.Server, v.Name)
	return v.NoStore && promisedAnotherNode && streamsWithOwnName
}
