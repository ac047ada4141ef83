package hatest

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

// drawSingleFault appends a quiet period and then one persistent fault to one plan in five. If the
// cluster is healthy by then, the oracle applies the bound in the manual; see Plan.promptBound.
func drawSingleFault(p *Plan, r *rand.Rand) {
	endless := func(i Incident) bool { return i.For == 0 && kinds[i.Verb].lasts == untilUndone && !i.isManual() }
	if r.IntN(5) > 0 || p.Nodes < 3 || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" || slices.ContainsFunc(p.Incidents, endless) {
		return
	}
	at, whose := p.Length+p.settlingTime(), pick(r, "leader", "leader", "leader", replica(p, r))
	fault := pick(r,
		Incident{Verb: "readonly-disk", Args: []string{whose, pick(r, "all", "all", "data", "state")}},
		Incident{Verb: "readonly-disk", Args: []string{whose, "all"}},
		Incident{Verb: "fill-disk", Args: []string{whose}},
		Incident{Verb: "drop-large", Args: []string{whose, pick(r, "wal", "wal", "store")}},
		Incident{Verb: "drop-large", Args: []string{whose, "wal"}},
		Incident{Verb: pick(r, "crash", "isolate", "postgres-cut", "kill-agent", "hang-agent", "pause-host"), Args: []string{whose}},
	)
	fault.At = at
	p.Incidents = append(p.Incidents, fault)
	if fault.Verb == "fill-disk" { // a server notices only when it needs a new WAL segment
		p.Incidents = append(p.Incidents, Incident{At: at + 50*time.Millisecond, Verb: "load", Args: []string{"leader", strconv.Itoa(17 << 20)}})
	}
	p.Length = (at + p.promptBound(true) + 2*p.Timing.TTL).Round(time.Second)
}
