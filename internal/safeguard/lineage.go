package safeguard

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/record"
)

// Ownership indicates whether the records in a store belong to a node's cluster.
type Ownership int

const (
	// Unknown means that there is nothing to compare: the node has not joined a cluster yet, it has
	// lost its state, or the store has lost the records that identify the cluster.
	Unknown Ownership = iota
	// Own means that the records belong to the node's cluster. They may still be stale.
	Own
	// Foreign means that the records identify a cluster that has no known connection to the node.
	Foreign
)

// Remembered returns the records that a node last accepted, or the zero value if it has none.
func Remembered(state localstate.LocalState) record.Remembered {
	kept, err := record.Decode[record.Remembered]("remembered", []byte(state.Remembered))
	if err != nil {
		return record.Remembered{}
	}
	return kept
}

// Identify compares the records in a store with the records that the named node last accepted.
//
// It normally compares the origin, which identifies a cluster. Releases that predate the origin
// field drop it when they rewrite a record, so Identify also accepts any other random or
// timestamped value that both sets of records share.
func Identify(name string, state localstate.LocalState, kept record.Remembered, now record.Cluster) Ownership {
	history, recorded := now.History.Value, now.Quorum.Value
	switch {
	case state.SystemID == "" || kept.SystemID == "":
		return Unknown
	case kept.TermNonce != "" && kept.TermNonce == now.Failover.Value.Nonce,
		kept.Quorum.Nonce != "" && kept.Quorum.Nonce == recorded.Nonce,
		state.Incarnation != "" && recorded.InD(state.Member(name)):
		return Own
	}
	ours, theirs := record.Origin(kept.History, kept.Quorum), record.Origin(history, recorded)
	switch {
	case ours == "" || theirs == "":
		return Unknown
	case ours == theirs, slices.ContainsFunc(kept.History, func(t record.Term) bool { return contains(history, t) }):
		return Own
	case kept.Quorum.Standby != nil && len(history) > 0 && history[0].Cause == record.CausePromoted && history[0].Origin == "" &&
		history[0].ID > kept.Term && now.Initialize.Value == kept.SystemID:
		// An earlier release promoted the standby cluster without recording its origin. The nodes
		// of a standby cluster hold no commits of their own, so the risk of accepting the records
		// is low.
		return Own
	default:
		return Foreign
	}
}

// contains reports whether history has an entry for the same term as t, and not merely an entry
// with the same number.
func contains(history record.History, t record.Term) bool {
	found, ok := history.Find(t.ID)
	return ok && found.Primary == t.Primary && found.Timeline == t.Timeline && found.At == t.At && found.Cause == t.Cause &&
		(found.Origin == t.Origin || found.Origin == "" || t.Origin == "")
}

// ForeignRecords returns the error for records that [Identify] found to be foreign.
func ForeignRecords(now record.Cluster) error {
	return fmt.Errorf("%w: the records under %s share no history with this node; check the namespace and dcs settings, "+
		"or, to make this node join that cluster, stop pghad and move the node's data directory and state directory away",
		ErrForeign, now.Keys.Prefix())
}

// Stale returns a message if the store is older than the records that a node has already read, and
// "" otherwise. The kept argument is the history that the node last accepted.
func Stale(state localstate.LocalState, kept record.History, now record.Cluster) string {
	const cause = "it was restored or is another one"
	election, recorded, history := now.Failover.Value, now.Quorum.Value, now.History.Value
	switch {
	case election.ID < state.SeenTerm || election.ID == state.SeenTerm && election.Nonce != state.SeenTermNonce:
		return fmt.Sprintf("`failover_state`: the store shows election %d (%s) and this node has seen %d (%s): %s",
			election.ID, election.Nonce, state.SeenTerm, state.SeenTermNonce, cause)
	case state.Misses(recorded):
		return fmt.Sprintf("`quorum`: the store shows version %d (%s) and this node has seen %d (%s): %s",
			recorded.Version, recorded.Nonce, state.SeenQuorum, state.SeenQuorumNonce, cause)
	case len(kept) > 0 && len(history) > 0 && history[len(history)-1].ID < kept[len(kept)-1].ID:
		return fmt.Sprintf("`history`: the store shows term %d as the last one and this node has seen %d: %s",
			history[len(history)-1].ID, kept[len(kept)-1].ID, cause)
	}
	if lost := kept.Forked(history); lost != 0 {
		return fmt.Sprintf("`history`: the store has no entry for timeline %s, which this node has seen: "+
			"it was restored from a backup, and a primary has continued from the restored records", lost)
	}
	return ""
}

// forked reports whether the store's history continues from an older copy of the store, that is,
// whether it lacks the last term of the node's cached history (kept). Entries that were trimmed, or
// omitted when the records were rebuilt, do not count as missing.
func forked(kept, history record.History) bool {
	if len(kept) == 0 || len(history) == 0 {
		return false
	}
	last := kept[len(kept)-1]
	rebuilt := slices.ContainsFunc(history, func(t record.Term) bool { return t.Cause == record.CauseRebuilt && t.ID > last.ID })
	return last.ID >= history[0].ID && !rebuilt && !contains(history, last)
}
