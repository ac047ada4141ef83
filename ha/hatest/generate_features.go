package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// optionalFeatures are the features of the controllers that a plan must enable.
var optionalFeatures = []pg.Feature{pg.FeatureFitness, pg.FeatureAccess, pg.FeatureCatchUp}

// drawFeatures enables the optional features in half of the plans. Those that have faults also get
// faults that the features detect or repair, each some time before another incident.
func drawFeatures(p *Plan, r *rand.Rand) {
	if r.IntN(2) > 0 {
		return
	}
	p.features = optionalFeatures
	if len(p.Incidents) == 0 || len(p.Core)+len(p.Expect) > 0 {
		return
	}
	for range r.IntN(4) {
		at := max(warmUp, pick(r, p.Incidents...).At-logUniform(r, time.Second, time.Minute)).Round(time.Millisecond)
		lasts := pick(r, long(p, r), 2*p.progressBound()).Round(time.Millisecond)
		node := replica(p, r)
		switch r.IntN(4) {
		case 0:
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "lock-role", Args: []string{"leader"}, For: lasts})
		case 1: // the primary removes WAL that a stopped replica needs
			p.Incidents = append(p.Incidents,
				Incident{At: at, Verb: "crash", Args: []string{node}, For: 3 * time.Second},
				Incident{At: at + time.Second, Verb: "load", Args: []string{"leader", "120000000"}},
				Incident{At: at + 2*time.Second, Verb: "recycle", Args: []string{node}},
				Incident{At: at + 2*time.Second + time.Millisecond, Verb: "checkpoint", Args: []string{"leader"}})
			if r.IntN(2) == 0 {
				step := pick(r, "archive/fetch", "archive/install")
				p.Incidents = append(p.Incidents, Incident{At: at, Verb: pick(r, "fail", "hang"), Args: []string{node, step}, For: lasts})
			}
		default:
			symptom := pick(r, pgmodel.NoReplication, pgmodel.NoDatabase, pgmodel.NoTLS, pgmodel.Miscollated)
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "symptom", Args: []string{target(p, r), string(symptom)}, For: lasts})
		}
	}
}
