package clusterstate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/record"
)

// Unfit returns the reason why the published evidence shows that a node could not serve as the
// primary, or "" if there is no such evidence. It does not need the leader's records. The result may
// affect the health and the preference among candidates, but never membership, k or votes.
func Unfit(now record.Cluster, node string) string {
	info, _ := now.Member(node)
	switch {
	case info.NoSessions:
		return "its server accepts no new sessions"
	case info.Fitness == nil:
		return ""
	case info.NoRoom && !info.Witness:
		return "its disk is full"
	}
	return cmp.Or(info.Fitness.ConfigProblem, info.Fitness.DatabaseProblem, replicationProblem(now, node))
}

// replicationProblem describes the failed connections between replicas that count against a node, or
// returns "". A failure counts against its target, unless its source cannot connect to any of several
// replicas.
func replicationProblem(now record.Cluster, node string) string {
	var sources []string
	for _, h := range now.Members {
		failed := h.Value.CannotFollow
		isolated := len(failed) > 1 && !slices.ContainsFunc(now.Members, func(other record.Host) bool {
			return other.Name != h.Name && other.Name != now.Quorum.Value.Primary.Node && !slices.Contains(failed, other.Name)
		})
		switch {
		case isolated && h.Name == node:
			return "it cannot open a replication connection to any other replica"
		case !isolated && !h.Value.NoSync && slices.Contains(failed, node):
			sources = append(sources, h.Name)
		}
	}
	if len(sources) == 0 {
		return ""
	}
	return strings.Join(sources, ", ") + " cannot open a replication connection to it"
}
