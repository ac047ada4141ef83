package hatest

import (
	"math/rand/v2"
	"time"
)

// interference lists actions of people and programs that bypass the agents, and unusual store and
// disk faults. Each entry returns related incidents with relative times.
var interference = []func(p *Plan, r *rand.Rand) []Incident{
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "set-back", Args: []string{target(p, r)}, For: span(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // usually while the standby is isolated
		standby := replica(p, r)
		return []Incident{{Verb: "isolate", Args: []string{standby}, For: pick(r, 0, span(p, r))}, {At: brief(r), Verb: "promote-by-hand", Args: []string{standby}}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "impostor", Args: []string{target(p, r)}, For: long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "receiver", Args: []string{target(p, r), pick(r, "0", "100", "1048576", "1073741824")}, For: 2 * long(p, r)}}
	},
	func(_ *Plan, _ *rand.Rand) []Incident {
		return []Incident{{Verb: "empty-setting", Args: []string{"leader"}}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "dcs-readonly", Args: []string{target(p, r)}, For: span(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "mute-watch", Args: []string{target(p, r)}, For: 2 * long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		key := pick(r, "initialize", "quorum", "maintenance", "history", "failover_state", "status", "config", "members/"+pick(r, p.nodeNames()...))
		return []Incident{{Verb: "spoil", Args: []string{key, pick(r, "garbage", "newer", "foreign")}, For: span(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "damage", Args: []string{target(p, r)}}, {At: time.Second, Verb: "kill-server", Args: []string{target(p, r)}}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "forget", Args: []string{target(p, r)}}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the same incident on all nodes at once
		var all []Incident
		verb, lasts := pick(r, "kill-server", "kill-agent", "crash", "restart", "forget", "dcs-reset", "expire"), span(p, r)
		for _, name := range p.nodeNames() {
			i := Incident{Verb: verb, Args: []string{name}}
			if verb == "crash" || verb == "kill-agent" {
				i.For = lasts
			}
			all = append(all, i)
		}
		return all
	},
}

// drawInterference adds a few kinds of interference to a quarter of the plans that have no
// expectations.
func drawInterference(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || len(p.Expect) > 0 || p.Nodes < 3 {
		return
	}
	kinds := r.Perm(len(interference))[:1+r.IntN(3)]
	for at := warmUp + time.Duration(r.Int64N(int64(20*time.Second))); at < p.Length; at += long(p, r) + time.Duration(r.ExpFloat64()*float64(20*time.Second)) {
		for _, i := range interference[kinds[r.IntN(len(kinds))]](p, r) {
			i.At, i.For = (at + i.At).Round(time.Millisecond), i.For.Round(time.Millisecond)
			if (i.Verb != "isolate" || i.For > 0) && (i.Verb != "spoil" || !p.hasIncident("dcs-copy")) { // a restored snapshot would stay corrupt
				p.Incidents = append(p.Incidents, i)
			}
		}
	}
}

// drawStoreRollbacks reverts the store to a snapshot, including its sessions, in some plans in
// which all nodes survive with their local state.
func drawStoreRollbacks(p *Plan, r *rand.Rand) {
	if r.IntN(12) > 0 || p.forgets() || p.hasIncident("spoil") || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	at := warmUp + time.Duration(r.Int64N(int64(20*time.Second)))
	p.Incidents = append(p.Incidents, Incident{At: at.Round(time.Millisecond), Verb: "dcs-copy"})
	at += time.Duration(r.Int64N(int64(2 * p.Timing.TTL)))
	p.Incidents = append(p.Incidents, Incident{At: at.Round(time.Millisecond), Verb: "dcs-relapse"})
}
