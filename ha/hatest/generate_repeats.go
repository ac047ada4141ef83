package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/ha"
)

// recoverableFaults generate faults of one node that usually do not end the primary's term.
var recoverableFaults = []func(p *Plan, r *rand.Rand, node string) Incident{
	crashServer,
	func(_ *Plan, _ *rand.Rand, node string) Incident {
		return Incident{Verb: "restart", Args: []string{node}}
	},
	func(p *Plan, r *rand.Rand, node string) Incident {
		return Incident{Verb: pick(r, "kill-agent", "pause-agent", "dcs-cut", "postgres-cut"), Args: []string{node}, For: shortOutage(p, r)}
	},
	func(p *Plan, r *rand.Rand, node string) Incident {
		return Incident{Verb: "stop-agent", Args: []string{node, string(ha.ExitKeep)}, For: shortOutage(p, r)}
	},
}

func crashServer(_ *Plan, r *rand.Rand, node string) Incident {
	return Incident{Verb: pick(r, "kill-server", "kill-backend"), Args: []string{node}}
}

// severeFault returns a fault that the node must not handle like the recoverable faults before it.
func severeFault(p *Plan, r *rand.Rand, node string) Incident {
	if r.IntN(5) == 0 {
		return Incident{Verb: pick(r, "crash", "isolate"), Args: []string{node}, For: span(p, r)}
	}
	return Incident{
		Verb: "damage-wal", For: brief(r),
		Args: []string{node, pick(r, "512", "2048", "8192"), pick(r, "server", "server", "server", "agent")},
	}
}

// drawRepeatedFaults starts a third of the plans without expectations with a series of faults on
// one node, usually the primary. The last fault is severe. The series exposes state that an agent
// wrongly carries over from one recovery to the next. The plan's other incidents are postponed,
// because they would usually end the term or the agent's process first.
func drawRepeatedFaults(p *Plan, r *rand.Rand) {
	if r.IntN(3) > 0 || len(p.Expect) > 0 {
		return
	}
	node := pick(r, "leader", "leader", "leader", "leader", replica(p, r))
	var series []Incident
	at := warmUp + p.Timing.Observe
	add := func(i Incident) {
		i.At, i.For = at.Round(time.Millisecond), i.For.Round(time.Millisecond)
		series = append(series, i)
		at += i.For
	}
	onlyCrashes := r.IntN(2) == 0
	for range 1 + r.IntN(3) {
		if onlyCrashes {
			add(crashServer(p, r, node))
		} else {
			add(pick(r, recoverableFaults...)(p, r, node))
		}
		if r.IntN(5) > 0 { // let the recovery finish; otherwise the next fault may interrupt it
			at += 2*p.Timing.Observe + p.Retry + time.Duration(p.SlowDown*float64(time.Second))
		}
		at += brief(r)
	}
	add(severeFault(p, r, node))
	delay := (at + p.Timing.TTL - warmUp).Round(time.Second)
	for n, i := range p.Incidents {
		if i.At > 0 { // a crash point without a time can be part of the bootstrap
			p.Incidents[n].At += delay
		}
	}
	p.Incidents, p.Length = append(series, p.Incidents...), p.Length+delay
}
