package hatest

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/simworld"
)

// swarm lists additional kinds of faults for swarm testing, in which each plan uses a small random
// subset. Each entry returns related incidents with relative times.
var swarm = []struct {
	name string
	draw func(p *Plan, r *rand.Rand) []Incident
}{
	{"clients-cut", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "clients-cut", Args: []string{target(p, r)}, For: span(p, r)}}
	}},
	{"slow", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "slow", Args: []string{target(p, r), logUniform(r, 10*time.Millisecond, 3*time.Second).String()}, For: span(p, r)}}
	}},
	{"dcs-slow", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "dcs-slow", Args: []string{logUniform(r, 10*time.Millisecond, 2*time.Second).String()}, For: span(p, r)}}
	}},
	{"dcs-reset", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "dcs-reset", Args: []string{target(p, r)}}}
	}},
	{"watch-lag", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "watch-lag", Args: []string{target(p, r)}, For: 2 * long(p, r)}}
	}},
	{"freeze-commit", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "freeze-commit", Args: []string{"leader"}, For: span(p, r)}}
	}},
	{"disconnect", func(_ *Plan, _ *rand.Rand) []Incident {
		return []Incident{{Verb: "disconnect", Args: []string{"leader"}}}
	}},
	{"slow-disk", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "slow-disk", Args: []string{target(p, r), logUniform(r, 10*time.Millisecond, 5*time.Second).String()}, For: span(p, r)}}
	}},
	{"fill-disk", func(p *Plan, r *rand.Rand) []Incident {
		whose := target(p, r)
		return []Incident{ // a primary only notices when it needs a new WAL segment
			{Verb: "fill-disk", Args: []string{whose}, For: span(p, r)},
			{At: 50 * time.Millisecond, Verb: "load", Args: []string{whose, strconv.Itoa(17 << 20)}},
		}
	}},
	{"readonly-disk", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "readonly-disk", Args: []string{target(p, r), pick(r, "all", "data", "state")}, For: span(p, r)}}
	}},
	{"drop-large", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "drop-large", Args: []string{target(p, r), pick(r, "wal", "store")}, For: span(p, r)}}
	}},
	{"depose", func(*Plan, *rand.Rand) []Incident { return []Incident{{Verb: "depose"}} }},
	{"lose-history", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "lose-history", Args: []string{target(p, r)}}}
	}},
	{"recycle", func(p *Plan, r *rand.Rand) []Incident { // while the standby is down
		standby := replica(p, r)
		return []Incident{
			{Verb: pick(r, "kill-server", "kill-backend"), Args: []string{standby}},
			{At: 50 * time.Millisecond, Verb: "recycle", Args: []string{standby}},
		}
	}},
	{"hold-replay", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "hold-replay", Args: []string{replica(p, r)}, For: span(p, r)}}
	}},
	{"starve", func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "starve", Args: []string{target(p, r), logUniform(r, 20*time.Millisecond, 3*time.Second).String()}, For: long(p, r)}}
	}},
	{"fail-step", func(p *Plan, r *rand.Rand) []Incident { return atStep("fail", p, r) }},
	{"hang-step", func(p *Plan, r *rand.Rand) []Incident { return atStep("hang", p, r) }},
	{"swizzle", swizzle},
	{"flap", flap},
	{"ring", func(p *Plan, r *rand.Rand) []Incident { // each host loses its link to the next
		var all []Incident
		names, lasts := p.nodeNames(), span(p, r)
		for n := range names {
			all = append(all, Incident{Verb: "cut", Args: []string{names[n], names[(n+1)%len(names)]}, For: lasts})
		}
		return all
	}},
}

// steps are the steps of server operations that can fail or hang.
var steps = []string{
	"fence/settings", "fence/reload", "fence/end-receiver", "fence/wake", "gate/open", "settle/settings", "standby/settings", "reload",
	"sync/settings", "sync/drop-senders", "checkpoint", "start/prepare", "start/launch", "start/kill", "stop/signal", "stop/kill",
	"promote/note", "promote/close-gate", "promote/signal", "promote/end-sessions", "promote/placeholders", "promote/forget",
	"yield/mark", "yield/signal", "yield/end-senders", "rewind/plan", "rewind/begin", "rewind/copy", "rewind/end", "rewind/finish",
	"clone/begin", "clone/copy", "clone/start", "clone/swap",
}

// atStep makes one step of an operation fail or hang on a node. It usually adds an incident that
// triggers such operations.
func atStep(how string, p *Plan, r *rand.Rand) []Incident {
	lasts := 2 * long(p, r)
	all := []Incident{{Verb: how, Args: []string{pick(r, target(p, r), replica(p, r)), pick(r, steps...)}, For: lasts}}
	if r.IntN(4) == 0 {
		return all
	}
	why := Incident{Verb: "switchover", Args: []string{pick(r, "best", "replica1")}}
	switch step := all[0].Args[1]; {
	case strings.HasPrefix(step, "clone/"): // trigger a clone
		why = Incident{Verb: "lose-disk", Args: all[0].Args[:1], For: lasts / 4}
	case strings.HasPrefix(step, "yield/"): // only the old primary of a switchover runs these steps
		all[0].Args[0] = "leader"
	case r.IntN(3) > 0:
		why = leaderFaults[r.IntN(len(leaderFaults))].draw(p, r)
		why.For = min(why.For, lasts/2)
	}
	why.At = 10 * time.Millisecond
	return append(all, why)
}

// swizzle cuts random links between hosts, including the store, one by one, and heals them in a
// different order.
func swizzle(p *Plan, r *rand.Rand) []Incident {
	names := append(p.nodeNames(), storeHost)
	var all []Incident
	lasts, at := long(p, r), time.Duration(0)
	for range 2 + r.IntN(2*len(names)) {
		from, to := r.IntN(len(names)), r.IntN(len(names)-1)
		if to >= from {
			to++
		}
		if names[from] == storeHost && r.IntN(2) == 0 {
			from, to = to, from
		}
		all = append(all, Incident{
			At: at, Verb: pick(r, "cut", "part"), Args: []string{names[from], names[to]},
			For: time.Duration(1+r.Int64N(int64(lasts))) + 100*time.Millisecond,
		})
		at += time.Duration(r.Int64N(int64(lasts) / 4))
	}
	return all
}

// flap cuts and heals one link repeatedly, at about the polling or renewal interval.
func flap(p *Plan, r *rand.Rand) []Incident {
	links := pick(r, []string{"leader", storeHost}, []string{storeHost, "leader"}, []string{"leader", "replica1"}, []string{replica(p, r), storeHost})
	period := time.Duration((0.5 + 1.5*r.Float64()) * float64(pick(r, p.Timing.Observe, p.Timing.RenewEvery)))
	var all []Incident
	for n := range 3 + r.IntN(12) {
		all = append(all, Incident{At: time.Duration(n) * period, Verb: "cut", Args: links, For: max(period/2, time.Millisecond)})
	}
	return all
}

func replica(p *Plan, r *rand.Rand) string { return "replica" + strconv.Itoa(1+r.IntN(p.Nodes-1)) }

func logUniform(r *rand.Rand, low, high time.Duration) time.Duration {
	return simworld.LogUniform(r, low, high)
}

// maxKinds is the maximum number of swarm kinds in a plan.
const maxKinds = 5

// drawSwarm adds a few kinds of swarm faults to most plans that have incidents.
func drawSwarm(p *Plan, r *rand.Rand) {
	if len(p.Incidents) == 0 || r.IntN(4) == 0 {
		return
	}
	kinds := r.Perm(len(swarm))[:1+r.IntN(maxKinds)]
	if r.IntN(5) > 0 { // keep lose-history rare, because it often blocks the cluster
		kinds = slices.DeleteFunc(kinds, func(n int) bool { return swarm[n].name == "lose-history" })
	}
	if len(kinds) > 0 {
		drawKinds(p, r, kinds)
	}
}

// drawKinds adds swarm faults of the given kinds.
func drawKinds(p *Plan, r *rand.Rand, kinds []int) {
	rate := logUniform(r, 4*time.Second, 40*time.Second)
	gap := pick(r, 0, p.Timing.Observe, p.Timing.TTL) // minimum gap between faults
	for at := warmUp + time.Duration(r.Int64N(int64(10*time.Second))); at < p.Length; {
		all := swarm[kinds[r.IntN(len(kinds))]].draw(p, r)
		for _, i := range all {
			i.At, i.For = (at + i.At).Round(time.Millisecond), i.For.Round(time.Millisecond)
			p.Incidents = append(p.Incidents, i)
		}
		at += gap + time.Duration(r.ExpFloat64()*float64(rate))
	}
}
