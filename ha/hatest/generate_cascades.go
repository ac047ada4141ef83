package hatest

import (
	"math/rand/v2"
	"time"
)

// drawCascades adds cascading replication, and sometimes a clone source or a permanent slot, to a
// third of the eligible plans. Each node streams from one with a lower name, which rules out
// cycles. At least two replicas keep streaming from the primary, and no node is lost permanently,
// because commits would otherwise block.
func drawCascades(p *Plan, r *rand.Rand) {
	if r.IntN(3) > 0 || p.Nodes < 4 || p.Budget || p.Leaves != "" || len(p.Core)+len(p.Expect) > 0 {
		return
	}
	names := p.nodeNames()
	between := func(from time.Duration) time.Duration {
		return (from + time.Duration(r.Int64N(int64(max(p.Length-from, time.Second))))).Round(time.Millisecond)
	}
	for range 1 + r.IntN(p.Nodes-3) {
		which := 1 + r.IntN(len(names)-1)
		node, source := names[which], names[r.IntN(which)]
		begin := between(warmUp)
		p.Incidents = append(p.Incidents, Incident{At: begin, Verb: "replicatefrom", Args: []string{node, source}})
		if r.IntN(3) == 0 {
			p.Incidents = append(p.Incidents, Incident{At: between(begin), Verb: "replicatefrom", Args: []string{node, "primary"}})
		}
	}
	if r.IntN(3) == 0 {
		p.Incidents = append(p.Incidents, Incident{At: warmUp, Verb: "clonefrom", Args: []string{names[r.IntN(len(names))]}})
	}
	if r.IntN(3) == 0 {
		p.Incidents = append(p.Incidents, Incident{At: between(warmUp), Verb: "slot", Args: []string{"barman"}})
	}
}
