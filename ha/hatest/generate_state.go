package hatest

import (
	"math/rand/v2"
	"slices"
	"time"
)

// drawStateLoss makes a node lose its local state, and thus its incarnation, but not its data. It
// applies to some of the plans in which all nodes survive.
func drawStateLoss(p *Plan, r *rand.Rand) {
	disks := slices.ContainsFunc(p.Incidents, func(i Incident) bool { return i.Verb == "lose-disk" })
	if r.IntN(6) > 0 || len(p.Core) > 0 || p.Leaves != "" || disks {
		return
	}
	p.Incidents = append(p.Incidents, Incident{
		At: (warmUp + time.Duration(r.Int64N(int64(30*time.Second)))).Round(time.Millisecond), Verb: "lose-state",
		Args: []string{target(p, r)}, For: span(p, r),
	})
}

// drawSchedules adds a scheduled switchover to some plans that have several other incidents.
func drawSchedules(p *Plan, r *rand.Rand) {
	if r.IntN(6) > 0 || p.Budget || len(p.Incidents) < 3 {
		return
	}
	to := switchTo(p, r).Args[0]
	in := time.Duration(1+r.Int64N(int64(40*time.Second))).Round(time.Millisecond) + time.Second
	p.Incidents = append(p.Incidents, Incident{
		At: (warmUp + time.Duration(r.Int64N(int64(20*time.Second)))).Round(time.Millisecond), Verb: "schedule",
		Args: []string{to, in.String(), pick(r, 2*time.Second, 20*time.Second, 5*time.Minute).String()},
	})
}

// drawPowerFailure adds a power failure of all hosts to some plans. One disk loses its last seconds
// of writes, and the hosts reboot at different times.
func drawPowerFailure(p *Plan, r *rand.Rand) {
	if r.IntN(5) > 0 || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	at := warmUp + time.Duration(r.Int64N(int64(20*time.Second)))
	lost := time.Duration(100+r.IntN(8000)) * time.Millisecond
	victim := pick(r, p.nodeNames()...)
	p.Incidents = append(p.Incidents, Incident{
		At: at.Round(time.Millisecond), Verb: "lose-tail", Args: []string{victim, pick(r, "all", "all", "all", "data", "wal", "state")},
		For: lost.Round(time.Millisecond),
	})
	at += lost - 5*time.Millisecond
	for _, other := range p.nodeNames() {
		if other != victim {
			p.Incidents = append(p.Incidents, Incident{
				At: at.Round(time.Millisecond), Verb: "crash", Args: []string{other}, For: pick(r, brief(r), span(p, r)),
			})
		}
	}
}

// drawWALDamage crashes a server and corrupts the end of its WAL, without rebooting the host. It
// applies to a quarter of the plans that can tolerate this fault. Often a standby lags or another
// node fails at the same time, so that few intact copies of the last commits are left.
func drawWALDamage(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || len(p.Expect) > 0 {
		return
	}
	at := (warmUp + time.Duration(r.Int64N(int64(25*time.Second)))).Round(time.Millisecond)
	if r.IntN(2) == 0 {
		lag := brief(r)
		p.Incidents = append(p.Incidents, Incident{At: at, Verb: "part", Args: []string{"leader", replica(p, r)}, For: lag})
		at += lag
	}
	p.Incidents = append(p.Incidents, Incident{
		At: at, Verb: "damage-wal", For: brief(r),
		Args: []string{target(p, r), pick(r, "100", "512", "2048", "8192"), pick(r, "server", "agent")},
	})
	if r.IntN(3) == 0 {
		verb := pick(r, "crash", "isolate", "kill-agent", "pause-host")
		p.Incidents = append(p.Incidents, Incident{At: at, Verb: verb, Args: []string{target(p, r)}, For: pick(r, brief(r), span(p, r))})
	}
}
