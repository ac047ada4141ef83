package hatest

import (
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/pgmodel"
)

// votesWith reports whether a commit is in the data directory whose WAL position a host would
// report in an election. During a side-by-side re-clone, that is the old directory until the node
// discards it. Any other clone counts only once it has reached its minimum recovery point.
func (s *simulation) votesWith(h *host, row pgmodel.Commit) bool {
	cluster := s.servers.cluster
	switch {
	case h.disk.Aside == rejoin.AsideVote && cluster.Server(h.name).Kept:
		return cluster.Keeps(h.name, row)
	case h.disk.BelowFloor():
		return false
	default:
		return cluster.Contains(h.name, row)
	}
}

// checkSideBySide checks an operation on a node that has both its old data directory and a new
// clone. The node must not delete the directory whose WAL position it reports in elections, nor a
// directory that holds an acknowledged commit that the other directory lacks.
func (o *oracle) checkSideBySide(h *host, effect string) {
	s := o.sim
	cluster, kept := s.servers.cluster, s.servers.cluster.Server(h.name).Kept
	o.dirty = true
	switch effect {
	case "beside/swap":
		s.world.Reach("clone swapped in, old data retained")
	case "beside/give-up":
		if kept && (h.disk.Aside != rejoin.AsideGivenUp || h.disk.BelowFloor()) {
			s.violatef(ruleOnlyCopy, "%s deleted the retained data that its vote depends on", h.name)
		}
		for _, row := range o.acked {
			if cluster.Keeps(h.name, row) && !cluster.Contains(h.name, row) {
				s.violatef(ruleOnlyCopy, "%s deleted its old data, but the clone lacks %s (%s), which %s acknowledged", h.name, row.ID, positionOf(row), row.Node)
				return
			}
		}
		if kept {
			s.world.Reach("old data discarded after a re-clone")
		}
	case "beside/back":
		if h.disk.Aside == rejoin.AsideGivenUp {
			s.violatef(ruleOnlyCopy, "%s deleted the clone that its vote depends on", h.name)
		}
		s.world.Reach("old data restored after an incomplete re-clone")
	}
}
