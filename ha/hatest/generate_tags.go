package hatest

import (
	"math/rand/v2"
	"slices"
	"time"
)

// drawTaggedPartitions turns one in seven of the plans without expectations into a test of node
// tags. Some or all replicas are tagged nofailover, and replication then stalls for so long that the
// primary must decide whether another node can replace it. There are no other faults, so that the
// oracles can tell a wrong decision from an expired lease; see ruleResign and ruleProgress.
func drawTaggedPartitions(p *Plan, r *rand.Rand) {
	if r.IntN(7) > 0 || p.Nodes < 3 || len(p.Expect) > 0 {
		return
	}
	p.Incidents, p.Core, p.Leaves, p.Budget, p.Own, p.Next = nil, nil, "", false, nil, Plan{}.Next
	p.Network.Loss, p.Network.Tail = 0, min(p.Network.Tail, p.Timing.Request/5)
	p.SlowDown = min(p.SlowDown, 3)

	replicas := p.nodeNames()[1:]
	r.Shuffle(len(replicas), func(i, j int) { replicas[i], replicas[j] = replicas[j], replicas[i] })
	tagged := pick(r, len(replicas), len(replicas), len(replicas)-1, 1+r.IntN(len(replicas)))
	p.NoFailover = slices.Sorted(slices.Values(replicas[:tagged]))
	p.First = pick(r, p.First, replicas[:1]) // a priority must not override the tag
	if p.Nodes > 3 && r.IntN(4) == 0 {
		cascade := r.Perm(len(replicas))
		p.Incidents = []Incident{{At: warmUp, Verb: "replicatefrom", Args: []string{replicas[cascade[0]], replicas[cascade[1]]}}}
	}

	at := warmUp + p.settlingTime()
	for range 1 + r.IntN(2) {
		at += time.Second + within(p, r)
		lasts := pick(r, 2*long(p, r), 2*long(p, r), p.progressBound()+2*p.Timing.TTL)
		for _, i := range stall(p, r, replicas) {
			i.At, i.For = (at + i.At).Round(time.Millisecond), (lasts + i.At).Round(time.Millisecond)
			p.Incidents = append(p.Incidents, i)
		}
		at += lasts + p.Timing.TTL
	}
	p.Length = at.Round(time.Second)
}

// stall returns incidents, with relative times, that cut off some or all of the given replicas from
// the first primary. Sometimes a replica has another fault as well.
func stall(p *Plan, r *rand.Rand, replicas []string) []Incident {
	primary := p.nodeNames()[0]
	all := []Incident{{Verb: "postgres-cut", Args: []string{primary}}}
	if r.IntN(3) > 0 {
		all = nil
		for _, name := range replicas[:len(replicas)-pick(r, 0, 0, 0, 1)] {
			links := pick(r, []string{primary, name}, []string{name, primary})
			all = append(all, Incident{At: within(p, r) / 4, Verb: pick(r, "part", "part", "cut"), Args: links})
		}
	}
	if r.IntN(3) == 0 {
		two := r.Perm(len(replicas))
		one, other := replicas[two[0]], replicas[two[1]]
		i := pick(r,
			Incident{Verb: "part", Args: []string{one, other}},
			Incident{Verb: pick(r, "crash", "isolate", "dcs-cut", "pause-host"), Args: []string{one}},
			Incident{Verb: "freeze", Args: []string{one, "receiver"}},
		)
		i.At = within(p, r) / 4
		all = append(all, i)
	}
	return all
}
