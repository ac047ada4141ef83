package clusterstate

import (
	"fmt"

	"github.com/pghad/pghad/ha/record"
)

// NodesAheadOfStore returns the sorted names of the nodes that have seen newer records than the
// store contains. This happens if the store was emptied, restored from a backup, or replaced. The
// nodes ignore such a store.
func NodesAheadOfStore(now record.Cluster) []string {
	state, recorded, system := now.Failover.Value, now.Quorum.Value, now.Initialize.Value
	var nodes []string
	for _, h := range now.Members {
		r := h.Value.Remembers
		if r == nil || system != "" && r.SystemID != system {
			continue
		}
		// A node still reports a stale store for a short time after a rebuild, so compare its
		// cached records with the store.
		if r.Term > state.ID || r.Term == state.ID && r.TermNonce != state.Nonce ||
			r.Quorum.Version > recorded.Version || r.Quorum.Version == recorded.Version && r.Quorum.Nonce != recorded.Nonce ||
			r.History.Forked(now.History.Value) != 0 {
			nodes = append(nodes, h.Name)
		}
	}
	return nodes
}

// Stale returns a message that explains why the nodes ignore the store, or "" if they do not. See
// NodesAheadOfStore.
func Stale(now record.Cluster) string {
	nodes := NodesAheadOfStore(now)
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("the store is stale (emptied or restored from a backup): %s has seen newer records; see pghad rebuild-records", nodes[0])
}
