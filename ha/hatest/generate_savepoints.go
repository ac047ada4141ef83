package hatest

import (
	"math/rand/v2"
	"time"
)

// drawSavepoints opens a transaction with many subtransactions shortly before some incidents of one
// plan in five, so that the servers that those incidents restart accept no sessions.
func drawSavepoints(p *Plan, r *rand.Rand) {
	if r.IntN(5) > 0 {
		return
	}
	chance := min(1, 4/float64(len(p.Incidents)))
	for _, i := range p.Incidents {
		if at := i.At - logUniform(r, 50*time.Millisecond, 5*time.Second); at >= warmUp && r.Float64() < chance {
			p.Incidents = append(p.Incidents, Incident{
				At: at.Round(time.Millisecond), Verb: "savepoints", Args: []string{"leader"}, For: (i.At - at + 2*long(p, r)).Round(time.Millisecond),
			})
		}
	}
}
