package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/ha"
)

// drawSkew configures nodes differently from each other, in plans without expectations. In one plan
// in six, some nodes have their own timing, or a rolling restart applies a new timing and may never
// finish. In one plan in eight, the nodes differ in failover priority and local strictness.
func drawSkew(p *Plan, r *rand.Rand) {
	names := p.nodeNames()
	if len(p.Expect) > 0 {
		return
	}
	if r.IntN(8) == 0 {
		p.First = append(p.First, names[r.IntN(len(names))])
		for _, name := range names {
			if r.IntN(3) == 0 {
				p.Relaxed = append(p.Relaxed, name)
			}
		}
	}
	if r.IntN(6) > 0 {
		return
	}
	if r.IntN(2) == 0 {
		for _, name := range names {
			if t, ok := otherTiming(r); ok && r.IntN(2) == 0 {
				p.Own = append(p.Own, OwnTiming{name, t})
			}
		}
		return
	}
	next, ok := otherTiming(r)
	if !ok {
		return
	}
	p.Next = next
	at := warmUp + time.Duration(r.Int64N(int64(20*time.Second)))
	for _, n := range r.Perm(len(names)) {
		p.Incidents = append(p.Incidents, Incident{
			At: at.Round(time.Millisecond), Verb: "stop-agent", For: brief(r),
			Args: []string{names[n], string(pick(r, ha.ExitHandOver, ha.ExitStop, ha.ExitKeep))},
		})
		at += time.Duration(r.ExpFloat64() * float64(20*time.Second))
	}
}

// otherTiming returns a random timing and reports whether it is valid.
func otherTiming(r *rand.Rand) (t ha.Timing, ok bool) {
	t = anyTiming(r)
	return t, t.Validate() == nil
}

// drawCommitLevels adds clients that change synchronous_commit to a fifth of the plans.
func drawCommitLevels(p *Plan, r *rand.Rand) {
	if r.IntN(5) == 0 {
		p.Careless = 1 + r.IntN(len(levels))
	}
}

// drawNoFailover tags one node nofailover in some plans in which all nodes survive. In half of
// them, that node is the most advanced when the primary fails, and the others temporarily cannot
// stream from it. The first election then has no winner, and another must follow.
func drawNoFailover(p *Plan, r *rand.Rand) {
	if r.IntN(5) > 0 || p.Nodes < 3 || p.Budget || p.Mode != "" || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	names := p.nodeNames()
	first, ahead := names[0], names[1+r.IntN(len(names)-1)]
	p.NoFailover = []string{ahead}
	if r.IntN(2) > 0 {
		return
	}
	t := p.slowest()
	at := (warmUp + time.Duration(r.Int64N(int64(5*time.Second)))).Round(time.Millisecond)
	const falls = 2 * time.Second // time for the other replicas to fall behind
	outage := 2*t.TTL + 2*t.ElectionTimeout + 10*time.Second
	for _, name := range names[1:] {
		if name != ahead {
			p.Incidents = append(p.Incidents,
				Incident{At: at, Verb: "part", Args: []string{first, name}, For: outage},
				Incident{At: at + falls, Verb: "part", Args: []string{ahead, name}, For: outage})
		}
	}
	p.Incidents = append(p.Incidents, Incident{At: at + falls + 100*time.Millisecond, Verb: "crash", Args: []string{first}, For: outage})
	p.Length = max(p.Length, at+falls+outage)
}
