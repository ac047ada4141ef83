package safeguard

import (
	"fmt"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// Remembered returns the records that a node last accepted, together with its committed position,
// or the zero value if it has none.
func Remembered(state localstate.LocalState) stored.Remembered {
	kept, err := stored.Decode[stored.Remembered]("remembered", []byte(state.Remembered))
	if err != nil {
		return stored.Remembered{}
	}
	kept.Committed = state.Committed.Record()
	return kept
}

// Judge compares the records in a store with those that a node last accepted. It returns nil if the
// store continues them. Otherwise the error wraps ErrStale if the node's records continue those of
// the store, and ErrForeign if neither continues the other. In the last case the node is a stray.
func Judge(state localstate.LocalState, kept stored.Remembered, now stored.Cluster) error {
	const remedy = "check the namespace and dcs settings of this node, or, to make it join this cluster with a new clone, " +
		"stop pghad and move its data directory and state.json away"
	store := clusterstate.Copy(now)
	kept.Committed = state.Committed.Record()
	switch stale := olderRecords(state, kept.History, now); {
	case !clusterstate.Related(store, kept):
		return fmt.Errorf("%w: the records under %s share no history with this node; %s", ErrForeign, now.Keys.Prefix(), remedy)
	// Higher numbers alone do not make the store stale. A node from a copy of the cluster can have
	// them too, and would stop the original's failovers.
	case stale != "" && clusterstate.Descends(kept, store):
		return fmt.Errorf("%w: %s", ErrStale, stale)
	case stale != "":
		return fmt.Errorf("%w: the cluster under %s has committed WAL up to %s, and this node has followed a different history; %s",
			ErrForeign, now.Keys.Prefix(), store.Committed.Position, remedy)
	// Nor do higher numbers make the store newer. The node would join a copy of its cluster that
	// has counted faster but lacks the node's commits.
	case !clusterstate.Descends(store, kept):
		return fmt.Errorf("%w: this node has committed WAL up to %s, which the records under %s do not account for, "+
			"so they belong to a copy of its cluster or have continued without its commits; %s",
			ErrForeign, kept.Committed.Position, now.Keys.Prefix(), remedy)
	}
	return nil
}

// olderRecords returns a message if the store is older than the records that a node has already
// read, and "" otherwise. The kept argument is the history that the node last accepted.
func olderRecords(state localstate.LocalState, kept stored.History, now stored.Cluster) string {
	const cause = "it was restored or is another one"
	election := now.Failover.Value
	recorded := now.Quorum.Value
	history := now.History.Value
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
