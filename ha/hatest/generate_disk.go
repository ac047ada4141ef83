package hatest

import (
	"math/rand/v2"
	"time"
)

// drawDiskFaults adds faults that the leader may answer without waiting for a TTL to one plan in four. Each
// begins shortly before or after another incident.
func drawDiskFaults(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || len(p.Incidents) == 0 || len(p.Core)+len(p.Expect) > 0 {
		return
	}
	for range 1 + r.IntN(3) {
		at, lasts := aroundAnIncident(p, r)
		switch r.IntN(5) {
		case 0:
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "terminate", Args: []string{target(p, r)}})
		case 1:
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "fail", Args: []string{"leader", "data-disk"}, For: lasts})
		case 2: // the hosts share their storage
			for _, node := range p.nodeNames() {
				p.Incidents = append(p.Incidents, Incident{At: at, Verb: "hang-disk", Args: []string{node}, For: lasts})
			}
		default:
			p.Incidents = append(p.Incidents, Incident{At: at, Verb: "hang-disk", Args: []string{target(p, r)}, For: lasts})
		}
	}
}

// drawPacketLoss lets a host lose packets in one plan in ten.
func drawPacketLoss(p *Plan, r *rand.Rand) {
	if r.IntN(10) > 0 || len(p.Incidents) == 0 || len(p.Core)+len(p.Expect) > 0 {
		return
	}
	at, lasts := aroundAnIncident(p, r)
	p.Incidents = append(p.Incidents, Incident{At: at, Verb: "lose-packets", Args: []string{target(p, r)}, For: lasts})
}

// aroundAnIncident draws the time and length of a fault that begins shortly before or after another incident.
func aroundAnIncident(p *Plan, r *rand.Rand) (at, lasts time.Duration) {
	offset := logUniform(r, 100*time.Millisecond, 10*time.Second)
	if pick(r, true, false) {
		offset = -offset
	}
	at = max(warmUp, pick(r, p.Incidents...).At+offset).Round(time.Millisecond)
	return at, logUniform(r, time.Second, 40*time.Second).Round(time.Millisecond)
}
