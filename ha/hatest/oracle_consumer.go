package hatest

import "github.com/pghad/pghad/internal/pgmodel"

// ruleConsumer requires that the position of a logical replication consumer is in every later
// history. Otherwise the consumer has changes that never committed, and skips those that replace them.
const ruleConsumer = "consumer ahead of the quorum"

// consume lets the consumer read as far as every primary allows, and schedules the next read.
func (s *simulation) consume(count uint64) {
	for _, host := range s.hosts {
		if row, ok := s.servers.cluster.Consume(host); ok {
			s.oracle.consumed(host, row)
		}
	}
	id := newDigest().Str("consumer").Num(count)
	s.world.Quietly(s.workload.Of("pause", id).Between(s.plan.Every/4, s.plan.Every), id, func() { s.consume(count + 1) })
}

// consumed records that a primary has sent a commit to the consumer. The commit then needs the same
// protection as an acknowledged one, whatever its synchronous_commit, and has the same exceptions.
func (o *oracle) consumed(node string, row pgmodel.Commit) {
	s := o.sim
	timeline := s.servers.cluster.Server(node).Held.Timeline
	if o.delivered[row.ID] || o.impostors[node] > 0 || o.newest > timeline && o.endedAsync(timeline) {
		return
	}
	o.delivered[row.ID] = true
	s.world.Reach(markConsumed)
	if row.Node = node; o.forks(row) {
		return
	}
	o.acked, o.dirty = append(o.acked, row), true
	o.updateTop(row)
	if o.newest > timeline && !s.destroyed[o.life] && !s.servers.cluster.Contains(o.primary, row) {
		s.violatef(ruleConsumer, "%s sent %s (%s), but %s is the primary of timeline %d and lacks it", node, row.ID, positionOf(row), o.primary, o.newest)
	}
}
