package hatest

import (
	"math/rand/v2"
	"slices"
)

// drawFalseFailures makes the store report failure for single writes that it has applied, mostly
// writes that decide leadership.
func drawFalseFailures(p *Plan, r *rand.Rand) {
	if r.IntN(6) != 0 || len(p.Incidents) == 0 || len(p.Expect) > 0 {
		return
	}
	for range 1 + r.IntN(3) {
		i := Incident{Verb: "dcs-untrue", Args: []string{"self"}, Host: "any", Nth: 1 + r.IntN(2)}
		if r.IntN(4) == 0 {
			i = Incident{Verb: "dcs-untrue", Args: []string{target(p, r)}, At: warmUp + within(p, r)}
		} else {
			i.Point = "before " + pick(r, "election/open", "election/pledge", "election/vote", "election/name", "election/take-over", "office/return",
				"office/take-up", "office/vacate", "switchover/accept", "switchover/commit", "switchover/finish", "quorum/write record")
		}
		p.Incidents = append(p.Incidents, i)
	}
}

// drawSingleObjectStore gives some plans a store that keeps all keys in a single object
// (Plan.Object), unless their incidents need a store with native sessions.
func drawSingleObjectStore(p *Plan, r *rand.Rand) {
	bounded := p.Expect != nil && p.hasIncident("dcs-slow") // such a store serializes writes, so leases expire sooner than drawStabilityTest assumes
	p.object = r.IntN(8) == 0 && !bounded && !slices.ContainsFunc([]string{"expire", "dcs-wipe", "dcs-restore", "dcs-relapse", "namesake"}, p.hasIncident)
}
