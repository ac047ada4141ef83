package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
)

// drawSymptoms breaks the startup or login path of the primary, of one replica or of all servers in
// one plan in four. Most symptoms show only after a restart or in an election, so each one begins
// shortly before another incident, and a crash may follow.
func drawSymptoms(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || len(p.Incidents) == 0 || len(p.Core)+len(p.Expect) > 0 {
		return
	}
	for range 1 + r.IntN(2) {
		at := max(warmUp, pick(r, p.Incidents...).At-logUniform(r, 50*time.Millisecond, 20*time.Second)).Round(time.Millisecond)
		lasts := pick(r, long(p, r), 2*p.progressBound()).Round(time.Millisecond)
		symptom := pick(r, pgmodel.SessionsFail, pgmodel.SessionsHang, pgmodel.NoStart, pgmodel.NoOpen)
		nodes := pick(r, []string{"leader"}, []string{"replica1"}, p.nodeNames())
		for _, node := range nodes {
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "symptom", Args: []string{node, string(symptom)}, For: lasts})
		}
		if r.IntN(2) == 0 {
			p.Incidents = append(p.Incidents, Incident{At: at + time.Second, Verb: "kill-backend", Args: []string{pick(r, "leader", nodes[0])}})
		}
	}
}
