package hatest

import (
	"math/rand/v2"
	"time"
)

// drawPartitions appends a period with up to three persistent faults to one plan in eight. The
// period is long enough for the oracle to check that the unaffected nodes take over; see
// ruleProgress.
func drawPartitions(p *Plan, r *rand.Rand) {
	if r.IntN(8) > 0 || p.Nodes < 3 || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	at := p.Length
	for range 1 + r.IntN(3) {
		at += logUniform(r, 100*time.Millisecond, 3*p.Timing.TTL).Round(time.Millisecond)
		i := pick(r,
			Incident{Verb: "part", Args: []string{"leader", replica(p, r)}},
			Incident{Verb: "part", Args: []string{"leader", replica(p, r)}},
			Incident{Verb: "cut", Args: pick(r, []string{"leader", replica(p, r)}, []string{replica(p, r), "leader"})},
			Incident{Verb: "postgres-cut", Args: []string{"leader"}},
			Incident{Verb: "drop-large", Args: []string{target(p, r), pick(r, "wal", "store")}},
			Incident{Verb: "readonly-disk", Args: []string{target(p, r), pick(r, "all", "data", "state")}},
			Incident{Verb: pick(r, "dcs-cut", "peers-cut", "postgres-cut", "isolate", "crash"), Args: []string{target(p, r)}},
		)
		i.At = at
		p.Incidents = append(p.Incidents, i)
	}
	p.Length = (at + p.progressBound() + p.Timing.TTL).Round(time.Second)
}
