package hatest

import "github.com/pghad/pghad/internal/pgmodel"

// ruleGate requires that a commit is never lost once it was visible to clients on a primary. After
// a restart, PostgreSQL shows every locally flushed commit, including those that no standby has
// acknowledged. Client access must therefore stay closed until the quorum has them.
const ruleGate = "visible commit lost"

// gateOpened is called when a primary may have started to accept connections. All commits that are
// visible on it then count as acknowledged, and losing one violates ruleGate.
func (o *oracle) gateOpened(node string) {
	s := o.sim
	server := s.servers.cluster.Server(node)
	if !serves(server) || o.gates[node] == server.Generation || o.unelected(node) {
		return
	}
	o.gates[node] = server.Generation
	if server.Held.Timeline < o.newest {
		return // a deposed primary, whose reads are stale anyway
	}
	known := map[string]bool{}
	for _, row := range o.acked {
		known[row.ID] = true
	}
	for _, row := range s.servers.cluster.Ledger() {
		if known[row.ID] || !s.servers.cluster.Visible(node, row) {
			continue
		}
		known[row.ID], o.seen[row.ID] = true, true
		o.acked = append(o.acked, row)
		o.updateTop(row)
		o.dirty = true
	}
}

// gateOpenedManually is called when an operator opens client access without waiting for the quorum.
// Losing the commits that this exposes is not a violation.
func (o *oracle) gateOpenedManually(node string) {
	o.gates[node] = o.sim.servers.cluster.Server(node).Generation
}

// ruleOf returns the rule that the loss of a commit violates: ruleGate if the commit was visible
// but never acknowledged, ruleConsumer if only the consumer has received it, and otherwise the given
// rule.
func (o *oracle) ruleOf(row pgmodel.Commit, acknowledged string) string {
	if o.seen[row.ID] {
		return ruleGate
	}
	if now, err := o.sim.servers.cluster.Commit(row.ID); err == nil && o.delivered[row.ID] && (now.Outcome != pgmodel.Acked || !promised(now)) {
		return ruleConsumer
	}
	return acknowledged
}
