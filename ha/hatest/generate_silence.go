package hatest

import (
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/timing"
)

// drawFastFailover varies the silence timeout (Timing.Silence), which controls fast failover. It
// disables fast failover in a quarter of the plans. A node with its own timing gets its own silence
// timeout, or has none, as in earlier versions. A third of the plans in which all nodes survive
// also get faults that last about as long as the timeout.
func drawFastFailover(p *Plan, r *rand.Rand) {
	draw := func(t *ha.Timing, off int) {
		most := t.TTL / 2
		t.Silence = pick(r, min(timing.DefaultSilence, t.TTL/4), logUniform(r, most/8, most))
		if r.IntN(off) == 0 {
			t.Silence = -1
		}
	}
	draw(&p.Timing, 4)
	for n := range p.Own {
		draw(&p.Own[n].Timing, 3)
	}
	if p.Next.TTL > 0 {
		draw(&p.Next, 3)
	}
	if r.IntN(3) > 0 || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	every := logUniform(r, 3*time.Second, 20*time.Second)
	for at := warmUp; at < p.Length; at += time.Duration(r.ExpFloat64() * float64(every)) {
		for range 1 + r.IntN(2) {
			p.Incidents = append(p.Incidents, briefSilence(p, r, at))
		}
	}
}

// briefSilence returns a fault that interrupts communication for about as long as the silence
// timeout.
func briefSilence(p *Plan, r *rand.Rand, at time.Duration) Incident {
	whose := target(p, r)
	lasts := logUniform(r, max(p.Timing.Silence, timing.DefaultSilence)/5, 4*max(p.Timing.Silence, timing.DefaultSilence))
	i := pick(r,
		Incident{Verb: "isolate", Args: []string{whose}},
		Incident{Verb: "part", Args: []string{"leader", replica(p, r)}},
		Incident{Verb: "cut", Args: pick(r, []string{"leader", replica(p, r)}, []string{replica(p, r), "leader"}, []string{"leader", storeHost}, []string{storeHost, "leader"})},
		Incident{Verb: pick(r, "dcs-cut", "peers-cut", "postgres-cut", "pause-agent", "pause-host", "kill-agent"), Args: []string{whose}},
		Incident{Verb: "slow", Args: []string{whose, lasts.String()}},
	)
	i.At, i.For = (at + time.Duration(r.Int64N(int64(time.Second)))).Round(time.Millisecond), lasts
	return i
}
