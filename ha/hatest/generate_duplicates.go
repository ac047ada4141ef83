package hatest

import (
	"math/rand/v2"
	"time"
)

// drawDuplicates starts a duplicate node in one plan in ten. That includes the stability tests of
// drawStabilityTest, because a duplicate must not affect clients.
func drawDuplicates(p *Plan, r *rand.Rand) {
	if r.IntN(10) > 0 {
		return
	}
	for at := warmUp + time.Duration(r.Int64N(int64(20*time.Second))); at < p.Length; at += long(p, r) + time.Duration(r.ExpFloat64()*float64(30*time.Second)) {
		p.Incidents = append(p.Incidents, Incident{
			At: at.Round(time.Millisecond), Verb: "namesake", Args: []string{target(p, r)}, For: pick(r, span(p, r), 2*long(p, r), 4*long(p, r)),
		})
	}
}
