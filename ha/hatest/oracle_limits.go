package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
)

// limitProblem describes a standby of a healed cluster that stays paused for its limit, although the
// other members could acknowledge commits during its restart. It returns "" if there is none.
func (s *simulation) limitProblem() string {
	recorded := s.records.Quorum.Value
	for _, name := range s.core() {
		others := slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool {
			return m.Node == name || !slices.Contains(s.core(), m.Node)
		})
		if s.servers.cluster.Server(name).LowLimit && len(others) >= recorded.K {
			return name + " replays nothing because its limit is lower than the primary's"
		}
	}
	return ""
}

// pausedForLimit returns the number of standbys that have stopped replaying for their limit.
func (s *simulation) pausedForLimit() (count int) {
	for _, h := range s.world.machines() {
		if s.servers.cluster.Server(h.name).LowLimit {
			count++
		}
	}
	return count
}
