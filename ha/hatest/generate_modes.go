package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/ha/quorum"
)

// reconfigurations are changes of the cluster configuration. The incidents of an entry occur in
// order, a few seconds apart.
var reconfigurations = []func(p *Plan, r *rand.Rand) []Incident{
	func(_ *Plan, r *rand.Rand) []Incident { return []Incident{changeMode(r)} },
	func(_ *Plan, r *rand.Rand) []Incident { return []Incident{changeMode(r), changeMode(r)} }, // the changes may overlap
	func(_ *Plan, r *rand.Rand) []Incident { // a fault during the change
		return []Incident{changeMode(r), {
			Point: pick(r, "before ", "after ") + pick(r, trackerPoints...), Host: "any", Nth: 1 + r.IntN(3), For: brief(r),
			Verb: pick(r, "kill-agent", "kill-agent", "crash", "dcs-cut", "isolate"), Args: []string{"self"},
		}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{changeMode(r), leaderFaults[r.IntN(len(leaderFaults))].draw(p, r)}
	},
	func(p *Plan, r *rand.Rand) []Incident { // strict mode is off while the standbys are down
		return []Incident{
			{Verb: "strict", Args: []string{"off"}},
			{Verb: "crash", Args: []string{"replica1"}, For: 2 * long(p, r)},
			{Verb: "crash", Args: []string{"replica2"}, For: 2 * long(p, r)},
			{Verb: "strict", Args: []string{"on"}},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // a node is removed while it is down
		gone := pick(r, "a", "b", "c")
		away := 3 * long(p, r)
		return []Incident{
			{Verb: "crash", Args: []string{gone}, For: away},
			{Point: "before quorum/write record", Host: "any", Nth: 1, Verb: "remove", Args: []string{gone}},
			{Verb: "remove", Args: []string{gone}},
		}
	},
}

// trackerPoints are the crash points of the quorum tracker.
var trackerPoints = []string{"quorum/write record", "quorum/write setting", "quorum/checkpoint", "quorum/read barrier"}

func changeMode(r *rand.Rand) Incident {
	return Incident{Verb: "mode", Args: []string{string(pick(r, quorum.ModeQuorum, quorum.ModeSync, quorum.ModeAsync))}}
}

// drawModes sets the initial mode to sync with probability 1/8, unless the plan already has a mode.
// With probability 1/4, it also adds configuration changes.
func drawModes(p *Plan, r *rand.Rand) {
	if sync := r.IntN(8) == 0; sync && p.Mode == "" {
		p.Mode = quorum.ModeSync
	}
	if r.IntN(4) > 0 {
		return
	}
	for at := warmUp + time.Duration(r.Int64N(int64(15*time.Second))); at < p.Length; {
		for _, i := range reconfigurations[r.IntN(len(reconfigurations))](p, r) {
			i.At = at.Round(time.Millisecond)
			p.Incidents = append(p.Incidents, i)
			at += time.Duration(r.Int64N(int64(6 * time.Second)))
		}
		at += 5*time.Second + time.Duration(r.ExpFloat64()*float64(12*time.Second))
	}
}
