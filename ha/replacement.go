package ha

import (
	"slices"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
)

// replacement returns a node that could become the primary and commit without the primary of the
// given term, or "" if there is none. It uses the reachability results that the replicas have
// published. See lead.Replacement.
func replacement(records record.Cluster, term uint64) string {
	if !slices.ContainsFunc(records.Members, func(h record.Host) bool { return h.Value.Unreachable == term }) {
		return ""
	}
	recorded := records.Quorum.Value.Config
	var replicas []lead.Replica
	for _, h := range records.Members {
		if h.Name == recorded.Primary.Node {
			continue
		}
		node := h.Value
		ready := slices.Contains(records.Alive, h.Name) && node.Floor == nil
		member := slices.Contains(recorded.Members, quorum.Member{Node: h.Name, Incarnation: node.Incarnation})
		replicas = append(replicas, lead.Replica{
			Node: h.Name, Votes: ready && member, MayWin: !node.NoFailover, MayAck: ready && !node.NoSync && node.Tags.ReplicateFrom == "",
			CutOff: node.Unreachable == term, Reaches: node.Reaches,
		})
	}
	return lead.Replacement(recorded, replicas)
}
