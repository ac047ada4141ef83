package hatest

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha"
)

// drawTiming gives a third of the plans a timing from a wide range, including extreme valid values.
func drawTiming(p *Plan, r *rand.Rand) {
	if r.IntN(3) > 0 {
		return
	}
	if t := anyTiming(r); t.Validate() == nil {
		p.Timing = t
	}
}

// anyTiming returns a timing from a wide range. The result may be invalid.
func anyTiming(r *rand.Rand) ha.Timing {
	fraction := func(low, high float64) float64 { return low + r.Float64()*(high-low) }
	of := func(d time.Duration, low, high float64) time.Duration {
		return max(time.Duration(fraction(low, high)*float64(d)), time.Millisecond).Round(time.Millisecond)
	}
	ttl := logUniform(r, 3*time.Second, 30*time.Second)
	t := ha.Timing{TTL: ttl, RenewEvery: of(ttl, 0.1, 0.33), Observe: of(ttl, 0.05, 0.4), RemovalDelay: of(ttl, 0.1, 1)}
	room := time.Duration(0.97*float64(ttl)) - 2*t.RenewEvery
	t.Request = of(t.RenewEvery, 0.4, 1)
	if r.IntN(3) == 0 { // leave no slack
		t.Margin, t.Request = room.Round(time.Millisecond), t.RenewEvery
		t.ElectionTimeout = t.Observe + 2*t.Request + 100*time.Millisecond
	} else {
		t.Margin = of(room, 0.2, 0.8)
		t.ElectionTimeout = of(t.Observe+2*t.Request, 1.3, 3)
	}
	return t.Defaults()
}

// drawBudget limits half of the plans, and all two-node plans, to faults that the cluster can
// tolerate. It also lengthens plans with a long TTL so that leases can expire.
func drawBudget(p *Plan, r *rand.Rand) {
	p.Budget = r.IntN(2) == 0 || p.Nodes == 2
	p.Length = max(p.Length, 8*p.Timing.TTL)
}

// bounded lists generators of faults that may delay writes briefly but must not cause a failover.
var bounded = []func(p *Plan, r *rand.Rand) Incident{
	func(p *Plan, r *rand.Rand) Incident { // ends before the lease runs out
		return Incident{Verb: pick(r, "dcs-down", "dcs-stall"), For: shortOutage(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "dcs-cut", Args: []string{"leader"}, For: shortOutage(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "pause-agent", Args: []string{"leader"}, For: shortOutage(p, r)}
	},
	func(p *Plan, _ *rand.Rand) Incident { // the four messages of a renewal still fit into the remaining lease
		slow := min(remainingLease(p)/4-p.Network.Tail, p.Timing.Request*3/10)
		return Incident{Verb: "dcs-slow", Args: []string{max(slow, time.Millisecond).String()}, For: 3 * p.Timing.TTL}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "crash", "isolate"), Args: []string{replica(p, r)}, For: span(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "kill-server", "kill-backend"), Args: []string{replica(p, r)}}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "kill-agent", "pause-agent", "freeze"), Args: []string{replica(p, r)}, For: span(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "watch-lag", Args: []string{target(p, r)}, For: 3 * p.Timing.TTL}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "peers-cut", Args: []string{target(p, r)}, For: span(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "cancel", Args: []string{"leader"}}
	},
}

// shortOutage returns a random outage duration that is too short to make the lease expire, even if
// the outage starts just before a renewal.
func shortOutage(p *Plan, r *rand.Rand) time.Duration {
	left := remainingLease(p) - p.Timing.Request
	return max(time.Duration(r.Float64()*0.9*float64(left)), 50*time.Millisecond).Round(time.Millisecond)
}

// remainingLease returns the remaining lease time when a renewal is due.
func remainingLease(p *Plan) time.Duration {
	return time.Duration(0.97*float64(p.Timing.TTL)) - p.Timing.Margin - p.Timing.RenewEvery
}

// drawStabilityTest turns some plans into stability tests. They have no fault or a single tolerable
// one, and they expect no failover and only short write outages.
func drawStabilityTest(p *Plan, r *rand.Rand) {
	group := r.IntN(100)
	if group >= 18 {
		return
	}
	p.Incidents, p.Core, p.Leaves, p.Budget = nil, nil, "", false
	p.Network.Loss, p.Network.Tail = 0, min(p.Network.Tail, p.Timing.Request/5)
	p.SlowDown = min(p.SlowDown, 3)
	quiet := 10*time.Second + 8*p.Every // allows for randomly delayed server processes
	begins := 30*time.Second + 2*p.Timing.TTL
	if group >= 10 {
		i := bounded[r.IntN(len(bounded))](p, r)
		if i.Verb == "freeze" {
			i.Args = append(i.Args, pick(r, "postmaster", "startup", "receiver", "checkpointer"))
		}
		i.At = begins.Round(time.Millisecond)
		p.Incidents = []Incident{i}
		p.Length = i.At + i.For + 2*p.Timing.TTL + 10*time.Second
		standby := len(i.Args) > 0 && i.Args[0] != "leader" // commits may block until it leaves the quorum
		if standby {
			quiet += p.Timing.TTL + p.Timing.RemovalDelay + 2*p.Timing.Observe
		}
		if standby && p.Nodes < 4 { // there may be no other standby to acknowledge
			quiet = p.Length
		}
	}
	p.Expect = []Expectation{
		{what: "failovers", want: strconv.Itoa(0)},
		{what: "writes", want: fmt.Sprint(quiet)},
	}
}
