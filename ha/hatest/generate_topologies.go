package hatest

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
)

// drawWitness makes the last node a witness in some plans in which all nodes survive. Half of them
// begin with a replica that falls behind before the primary fails, so that only the witness has the
// last commits.
func drawWitness(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || p.Nodes < 3 || len(p.Expect) > 0 || len(p.Core) > 0 || p.Leaves != "" || len(p.NoFailover) > 0 {
		return
	}
	p.witness = p.nodeNames()[p.Nodes-1]
	// A witness cannot stream from another standby or serve one, and a second agent would not be a
	// witness.
	p.Incidents = slices.DeleteFunc(p.Incidents, func(i Incident) bool { return i.Verb == "replicatefrom" || i.Verb == "namesake" })
	if r.IntN(2) == 0 {
		at, lag := (warmUp + within(p, r)).Round(time.Millisecond), (time.Second + long(p, r)).Round(time.Millisecond)
		p.Incidents = append(p.Incidents,
			Incident{At: at, Verb: pick(r, "crash", "isolate", "postgres-cut"), Args: []string{"b"}, For: lag},
			Incident{At: at + lag - pick(r, time.Millisecond, time.Second), Verb: "crash", Args: []string{"a"}, For: (2 * long(p, r)).Round(time.Millisecond)},
		)
		p.Length = max(p.Length, at+2*lag)
	}
}

// drawZones replaces some plans with a cluster in three zones, whose zones fail one at a time. The
// last failure may be permanent.
func drawZones(p *Plan, r *rand.Rand) {
	if r.IntN(8) > 0 || len(p.Expect) > 0 || p.Budget {
		return
	}
	*p = Plan{
		Seed: p.Seed, Clients: p.Clients, Every: p.Every, SlowDown: min(p.SlowDown, 3), Retry: p.Retry, Timing: p.Timing, Network: p.Network,
		Guard: p.Guard, consumer: p.consumer, Mode: quorum.ModeQuorum,
	}
	p.Network.Loss, p.Network.Tail = 0, min(p.Network.Tail, p.Timing.Request/5)
	p.zones = pick(r, []string{"x", "y", "z"}, []string{"x", "x", "y", "z"}, []string{"x", "x", "y", "y", "z"}, []string{"x", "x", "y", "y", "z"},
		[]string{"x", "x", "x", "y", "y", "z"}, []string{"y", "x", "x", "x", "y", "z"})
	if p.Nodes = len(p.zones); r.IntN(4) > 0 {
		p.witness = p.nodeNames()[p.Nodes-1]
	}
	in := func(zone string) []string {
		return slices.DeleteFunc(p.nodeNames(), func(name string) bool { return p.zoneOf(name) != zone })
	}
	at := warmUp + 2*p.settlingTime()
	for range 1 + r.IntN(3) {
		at += time.Second + within(p, r)
		lasts := pick(r, within(p, r), long(p, r), p.Timing.RemovalDelay+2*p.Timing.TTL) + time.Second
		add := func(verb string, args ...string) {
			p.Incidents = append(p.Incidents, Incident{At: at.Round(time.Millisecond), Verb: verb, Args: args, For: lasts.Round(time.Millisecond)})
		}
		switch verb := pick(r, "crash", "crash", "isolate", "isolate", "pause-host", "part", "one"); verb {
		case "part": // only the link between the two sites
			for _, x := range in("x") {
				for _, y := range in("y") {
					add(verb, x, y)
				}
			}
		case "one":
			add(pick(r, "crash", "isolate"), pick(r, p.nodeNames()...))
		default:
			for _, name := range in(pick(r, "x", "x", "y", "z")) {
				add(verb, name)
			}
		}
		at += lasts + pick(r, 0, p.settlingTime(), 2*p.settlingTime())
	}
	p.Length = at.Round(time.Second)
	if lost := pick(r, "", "x", "x", "y", "z"); lost != "" {
		p.Length += p.progressBound()
		p.Core = slices.DeleteFunc(p.nodeNames(), func(name string) bool { return p.zoneOf(name) == lost })
	}
}
