package clusterstate

import (
	"fmt"

	"github.com/pghad/pghad/internal/stored"
)

// NodesAheadOfStore returns the sorted names of the nodes that have seen newer records than the
// store contains. This happens if the store was emptied, restored from a backup, or replaced. The
// nodes ignore such a store.
func NodesAheadOfStore(now stored.Cluster) []string {
	var nodes []string
	for _, h := range now.Members {
		// A node whose records do not account for the store's committed position comes from another
		// copy of the cluster, however high its term is.
		if r := h.Value.Remembers; r != nil && isAhead(*r, now) && Descends(*r, Copy(now)) {
			nodes = append(nodes, h.Name)
		}
	}
	return nodes
}

// isAhead reports whether a node's cached records have higher numbers than the store. A node still
// publishes them for a short time after a rebuild.
func isAhead(r stored.Remembered, now stored.Cluster) bool {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	system := now.Initialize.Value
	switch {
	case system != "" && r.SystemID != system:
		return false // The node belongs to another cluster.
	case r.Term > state.ID, r.Quorum.Version > recorded.Version:
		return true
	// A restored store reuses old numbers, so equal numbers need equal nonces too.
	case r.Term == state.ID && r.TermNonce != state.Nonce:
		return true
	case r.Quorum.Version == recorded.Version && r.Quorum.Nonce != recorded.Nonce:
		return true
	// A node that becomes the leader under old records can advance the numbers past the known ones.
	default:
		return r.History.Forked(now.History.Value) != 0
	}
}

// Stale returns a message that explains why the nodes ignore the store, or "" if they do not. See
// NodesAheadOfStore.
func Stale(now stored.Cluster) string {
	nodes := NodesAheadOfStore(now)
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("the store is stale (emptied or restored from a backup): %s has seen newer records; see pghad rebuild-records", nodes[0])
}
