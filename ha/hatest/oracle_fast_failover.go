package hatest

import "github.com/pghad/pghad/ha/quorum"

// ruleFastFailover is violated if a recovered cluster stays without fast failover. No other oracle
// would notice, because such a cluster accepts writes and its next failover is merely slower.
const ruleFastFailover = "fast failover not restored"

// awaitFastFailover runs the recovered cluster until its primary has waived its lease, if nothing
// in the plan prevents that.
func (s *simulation) awaitFastFailover(stop func() bool) {
	settled := func() bool { return stop() || s.records.Quorum.Value.Deposable || !s.allowsFastFailover() }
	if settled() {
		return
	}
	s.world.Calm() // lost heartbeats are a valid reason to rely on the lease
	if !s.world.RunUntil(s.recoveryTimeout(), settled) {
		s.violatef(ruleFastFailover, "%s has not waived its lease %s after the recovery", s.records.Leader.Holder, s.recoveryTimeout())
	}
}

// allowsFastFailover reports whether the cluster is certain to meet the conditions in
// docs/protocol.md: all of three or more nodes are in the quorum, all have fast failover enabled and
// may be promoted, and heartbeats are answered long before the next one is due.
func (s *simulation) allowsFastFailover() bool {
	p, recorded := s.plan, s.records.Quorum.Value
	uniform := s.appliesTags && len(p.Own) == 0 && p.Next.TTL == 0 && len(p.NoFailover) == 0
	complete := p.Nodes >= 3 && len(s.core()) == p.Nodes && len(recorded.Members) == p.Nodes-1
	quick := p.Timing.Silence > 16*max(p.Network.LatencyMax, p.Network.Peers)
	return uniform && complete && quick && recorded.Mode == quorum.ModeQuorum
}
