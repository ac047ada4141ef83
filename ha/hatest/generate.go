package hatest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/simworld"
)

// NewPlan generates a random plan from a seed. Each part of the generator uses its own random
// stream, so that adding a part does not change the values that the others draw.
func NewPlan(seed uint64) Plan {
	p := newMixedPlan(seed)
	drawTaggedPartitions(&p, newRand(seed, streamTags))
	drawRepeatedFaults(&p, newRand(seed, streamRepeats))
	drawWitness(&p, newRand(seed, streamWitness))
	drawZones(&p, newRand(seed, streamZones))
	drawSavepoints(&p, newRand(seed, streamSavepoints))
	drawSymptoms(&p, newRand(seed, streamSymptoms))
	drawLargeServers(&p, newRand(seed, streamLarge))
	drawLimits(&p, newRand(seed, streamLimits))
	drawDiskFaults(&p, newRand(seed, streamDiskFaults))
	drawPacketLoss(&p, newRand(seed, streamPacketLoss))
	drawFeatures(&p, newRand(seed, streamFeatures))
	return p
}

// newMixedPlan generates the settings and a mix of unrelated incidents. NewPlan may then replace or
// postpone those incidents.
func newMixedPlan(seed uint64) Plan {
	p := Plan{Seed: seed}
	drawTopology(&p, newRand(seed, streamTopology))
	drawTiming(&p, newRand(seed, streamTiming))
	drawWorkload(&p, newRand(seed, streamWorkload))
	drawIncidents(&p, newRand(seed, streamFaults))
	drawOutages(&p, newRand(seed, streamOutages))
	drawPlanned(&p, newRand(seed, streamPlanned))
	drawGuard(&p, newRand(seed, streamGuard))
	drawExits(&p, newRand(seed, streamExits))
	drawHangs(&p, newRand(seed, streamHangs))
	drawModes(&p, newRand(seed, streamModes))
	drawSwarm(&p, newRand(seed, streamSwarm))
	drawBudget(&p, newRand(seed, streamBudget))
	drawStateLoss(&p, newRand(seed, streamLosses))
	drawStabilityTest(&p, newRand(seed, streamGroup))
	drawCascades(&p, newRand(seed, streamCascades))
	drawSchedules(&p, newRand(seed, streamSchedules))
	drawDuplicates(&p, newRand(seed, streamNamesakes))
	drawSkew(&p, newRand(seed, streamSkew))
	drawNoFailover(&p, newRand(seed, streamNoFailover))
	drawCommitLevels(&p, newRand(seed, streamCareless))
	p.consumer = newRand(seed, streamConsumer).IntN(2) == 0
	drawOverrides(&p, newRand(seed, streamOverrides))
	drawRestores(&p, newRand(seed, streamRestores))
	drawNonAtomicLists(&p, newRand(seed, streamTorn))
	drawServerRequests(&p, newRand(seed, streamOrders))
	drawTimestampedWatches(&p, newRand(seed, streamDated))
	drawFalseFailures(&p, newRand(seed, streamUntrue))
	drawSingleObjectStore(&p, newRand(seed, streamObject))
	drawInterference(&p, newRand(seed, streamMeddling))
	drawStoreRollbacks(&p, newRand(seed, streamRelapses))
	drawPowerFailure(&p, newRand(seed, streamTails))
	drawWALDamage(&p, newRand(seed, streamWALDamage))
	drawWrongStore(&p, newRand(seed, streamForeign))
	drawFastFailover(&p, newRand(seed, streamSilence))
	drawPartitions(&p, newRand(seed, streamPartitions))
	drawSingleFault(&p, newRand(seed, streamSingleFault))
	p.Incidents = slices.DeleteFunc(p.Incidents, func(i Incident) bool { return p.unknownNode(i) != "" }) // a two-node cluster has no replica2
	return p
}

func pick[T any](r *rand.Rand, from ...T) T { return simworld.Pick(r, from...) }

func drawTopology(p *Plan, r *rand.Rand) {
	switch size := r.IntN(40); { // two nodes are rare, because they often cannot recover from divergence
	case size < 1:
		p.Nodes = 2
	case size < 3:
		p.Nodes = 5
	case size < 5:
		p.Nodes = 7
	case size < 16:
		p.Nodes = 4
	default:
		p.Nodes = 3
	}
	p.SlowDown = pick(r, 1.0, 1, 1, 3, 10)
	p.Retry = pick(r, 200*time.Millisecond, time.Second, 5*time.Second)
	p.Timing = ha.Timing{}.Defaults()
	switch r.IntN(4) {
	case 0: // close to the shortest valid timing
		p.Timing = ha.Timing{
			TTL: 4 * time.Second, RenewEvery: time.Second, Margin: 800 * time.Millisecond, Observe: 500 * time.Millisecond,
			Request: 700 * time.Millisecond, RemovalDelay: 2 * time.Second, ElectionTimeout: 4 * time.Second,
		}.Defaults()
	case 1: // a long TTL
		p.Timing.TTL, p.Timing.RenewEvery = 15*time.Second, 4*time.Second
	}
	p.Network = Network{LatencyMin: 200 * time.Microsecond, LatencyMax: 2 * time.Millisecond, Tail: 100 * time.Millisecond}
	if r.IntN(3) == 0 {
		p.Network.LatencyMax, p.Network.Tail = 20*time.Millisecond, 3*time.Second
	}
	p.Network.Loss = pick(r, 0, 0, 0.005, 0.03)
	p.Network.Stale = pick(r, 0, 0.1, 0.5)
	for range p.Nodes {
		p.Rates = append(p.Rates, 1+float64(r.IntN(1001)-500)/1e5) // drift of up to 0.5%
	}
}

// drawNonAtomicLists gives some plans a store whose lists are not atomic.
func drawNonAtomicLists(p *Plan, r *rand.Rand) {
	if r.IntN(4) == 0 {
		p.Network.Torn = pick(r, 0.1, 0.5, 1)
	}
}

// drawTimestampedWatches gives some plans a store whose watch updates carry the time at which their
// contents were known to be current; see Network.Dated.
func drawTimestampedWatches(p *Plan, r *rand.Rand) {
	if r.IntN(4) == 0 {
		p.Network.Dated = pick(r, 0.5, 1)
	}
}

func drawWorkload(p *Plan, r *rand.Rand) {
	p.Clients = 2 + r.IntN(3)
	p.Every = pick(r, 200*time.Millisecond, 400*time.Millisecond, 800*time.Millisecond)
	p.Length = time.Duration(40+r.IntN(80)) * time.Second
}

// family generates incidents of one kind.
type family struct {
	name string
	draw func(p *Plan, r *rand.Rand) Incident
}

// span returns a random duration on the scale of the TTL.
func span(p *Plan, r *rand.Rand) time.Duration { return simworld.DrawSpan(r, p.Timing.TTL) }

func brief(r *rand.Rand) time.Duration { return simworld.DrawBrief(r) }

func target(p *Plan, r *rand.Rand) string {
	if r.IntN(10) < 6 {
		return "leader"
	}
	return "replica" + strconv.Itoa(1+r.IntN(p.Nodes-1))
}

// CrashPoints returns the names of the side effects of ha.Node. An incident can be triggered before
// or after each of them.
func CrashPoints() []string { return slices.Concat(points, rarePoints) }

// switchoverPoints are the crash points of a switchover, on both the old and the new primary.
var switchoverPoints = []string{
	"switchover/accept", "switchover/stopping", "switchover/yield", "switchover/pledge", "switchover/commit", "switchover/finish",
	"election/take-over", "server/promote",
}

// rarePoints are the crash points of a side-by-side re-clone and of a restored store. Generated
// plans do not use them, because most runs never reach them.
var rarePoints = []string{"rejoin/beside", "rejoin/past-floor", "rejoin/take-back", "rejoin/give-up", "office/withdraw-quorum", "config/pause"}

var points = []string{
	"election/open", "election/pledge", "election/fence", "election/vote", "election/name", "election/take-over",
	"server/promote", "server/open-gate", "server/start-standby", "server/stop", "office/switch", "office/publish", "office/release",
	"follow/pledge", "follow/point", "follow/fence", "rejoin/begin", "rejoin/rewind", "rejoin/clone", "server/start-primary",
	"office/rewrite-quorum", "office/pledge", "office/return", "office/take-up", "office/vacate", "bootstrap/init", "bootstrap/records",
	"switchover/accept", "switchover/fail", "switchover/stopping", "switchover/yield", "switchover/pledge", "switchover/commit",
	"switchover/pledge-own", "switchover/roll-back", "switchover/finish", "maintenance/confirm",
	"quorum/write record", "quorum/write setting", "quorum/read barrier", "quorum/checkpoint",
	"server/close-gate",
}

var families = []family{
	{"crash", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "crash", Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"kill-agent", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "kill-agent", Args: []string{target(p, r)}, For: pick(r, brief(r), span(p, r))}
	}},
	{"kill-server", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "kill-server", "kill-backend"), Args: []string{target(p, r)}}
	}},
	{"crash-point", func(_ *Plan, r *rand.Rand) Incident {
		when := pick(r, "before ", "after ")
		return Incident{
			Point: when + points[r.IntN(len(points))], Host: "any", Nth: 1 + r.IntN(4),
			Verb: "kill-agent", Args: []string{"self"}, For: brief(r),
		}
	}},
	{"pause-agent", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "pause-agent", Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"pause-point", func(p *Plan, r *rand.Rand) Incident {
		when := pick(r, "before ", "after ")
		return Incident{
			Point: when + points[r.IntN(len(points))], Host: "any", Nth: 1 + r.IntN(4),
			Verb: pick(r, "pause-agent", "pause-host"), Args: []string{"self"}, For: span(p, r),
		}
	}},
	{"pause-host", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "pause-host", "pause-host", "suspend"), Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"freeze", func(p *Plan, r *rand.Rand) Incident {
		return Incident{
			Verb: "freeze", For: span(p, r),
			Args: []string{target(p, r), pick(r, "postmaster", "startup", "receiver", "checkpointer")},
		}
	}},
	{"isolate", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "isolate", Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"part", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "cut", "part"), Args: []string{"leader", "replica" + strconv.Itoa(1+r.IntN(p.Nodes-1))}, For: span(p, r)}
	}},
	{"dcs-cut", func(p *Plan, r *rand.Rand) Incident {
		i := Incident{Verb: "dcs-cut", Args: []string{target(p, r)}, For: span(p, r)}
		if r.IntN(3) == 0 {
			i.Verb, i.Args = "cut", append(i.Args, storeHost)
		}
		return i
	}},
	{"dcs", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "dcs-down", "dcs-stall"), For: pick(r, brief(r), span(p, r))}
	}},
	{"expire", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "expire", Args: []string{target(p, r)}}
	}},
	{"delete-lock", func(_ *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "delete-lock", Args: []string{pick(r, "leadership", "leadership", "manager", "switchover")}}
	}},
	{"clock", func(p *Plan, r *rand.Rand) Incident {
		if r.IntN(2) == 0 {
			step := time.Duration(r.IntN(40)-20) * p.Timing.TTL / 5
			return Incident{Verb: "wall", Args: []string{target(p, r), step.String()}}
		}
		return Incident{Verb: "rate", Args: []string{target(p, r), fmt.Sprint(pick(r, 0.8, 0.95, 1.05, 1.25))}, For: span(p, r)}
	}},
	{"peers-cut", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "peers-cut", Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"fail", func(p *Plan, r *rand.Rand) Incident {
		return Incident{
			Verb: "fail", For: span(p, r),
			Args: []string{target(p, r), pick(r, "promote/", "start/launch", "yield/", "checkpoint", "sync/settings", "standby/settings", "rewind/")},
		}
	}},
	{"hang", func(p *Plan, r *rand.Rand) Incident {
		return Incident{
			Verb: "hang", For: span(p, r),
			Args: []string{target(p, r), pick(r, "stop/", "promote/", "start/", "fence/", "yield/", "checkpoint", "look/status", "self-check")},
		}
	}},
	{"pause-replay", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "pause-replay", Args: []string{"replica" + strconv.Itoa(1+r.IntN(p.Nodes-1))}, For: span(p, r)}
	}},
	{"lose-disk", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "lose-disk", Args: []string{target(p, r)}, For: span(p, r)}
	}},
	{"cancel", func(_ *Plan, _ *rand.Rand) Incident {
		return Incident{Verb: "cancel", Args: []string{"leader"}}
	}},
}

// leaderFaults are the faults that usually cause a failover.
var leaderFaults = []family{
	{"crash", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "crash", Args: []string{"leader"}, For: long(p, r)}
	}},
	{"isolate", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "isolate", Args: []string{"leader"}, For: long(p, r)}
	}},
	{"dcs-cut", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "dcs-cut", Args: []string{"leader"}, For: long(p, r)}
	}},
	{"pause", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "pause-agent", "pause-host", "suspend"), Args: []string{"leader"}, For: long(p, r)}
	}},
	{"kill-agent", func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "kill-agent", Args: []string{"leader"}, For: long(p, r)}
	}},
	{"expire", func(_ *Plan, _ *rand.Rand) Incident {
		return Incident{Verb: "expire", Args: []string{"leader"}}
	}},
}

// long returns a random duration that exceeds the TTL.
func long(p *Plan, r *rand.Rand) time.Duration { return simworld.DrawLong(r, p.Timing.TTL) }

// warmUp is the time reserved for bootstrapping the cluster before the first fault.
const warmUp = 12 * time.Second

// maxFamilies is the maximum number of fault families in a plan, excluding swarm faults.
const maxFamilies = 12 - maxKinds

// drawIncidents adds faults from a random subset of the families, so that different runs stress
// different code.
func drawIncidents(p *Plan, r *rand.Rand) {
	on := []family{families[r.IntN(len(families))]}
	leaderFault := leaderFaults[r.IntN(len(leaderFaults))]
	for _, f := range families {
		if r.IntN(3) == 0 && len(on) < maxFamilies {
			on = append(on, f)
		}
	}
	pause := pick(r, 500*time.Millisecond, 4*time.Second, 12*time.Second, p.Timing.TTL)
	rate := float64(logUniform(r, 3*time.Second, 20*time.Second))
	for at := warmUp; at < p.Length; {
		f := on[r.IntN(len(on))]
		if r.IntN(5) < 2 {
			f = leaderFault
		}
		i := f.draw(p, r)
		if i.Point == "" {
			i.At = at.Round(time.Millisecond)
		}
		p.Incidents = append(p.Incidents, i)
		at += pause + time.Duration(r.ExpFloat64()*rate)
	}
	names := p.nodeNames()
	out := r.IntN(len(names))
	if p.Nodes == 2 {
		return // without its only standby, the primary would correctly block commits forever
	}
	switch r.IntN(10) {
	case 0, 1: // one node does not survive the fault phase
		p.Core = slices.Delete(names, out, out+1)
	case 2, 3, 4: // one node is lost after the cluster has recovered
		p.Leaves = names[out]
	}
}

// outages are scenarios in which the store is unavailable for longer than the TTL. Times are
// relative to the start of the outage.
var outages = []func(p *Plan, r *rand.Rand) []Incident{
	func(p *Plan, r *rand.Rand) []Incident { // all nodes lose the store
		return []Incident{{Verb: "dcs-down", For: long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // an agent also loses its peers
		return []Incident{
			{Verb: "dcs-down", For: long(p, r)},
			{At: within(p, r), Verb: "peers-cut", Args: []string{target(p, r)}, For: long(p, r)},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the leader's requests or replies are lost
		links := pick(r, []string{"leader", storeHost}, []string{storeHost, "leader"})
		return []Incident{{Verb: "cut", Args: links, For: long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the leader and one replica lose the store
		return []Incident{
			{Verb: "dcs-cut", Args: []string{"leader"}, For: long(p, r)},
			{At: within(p, r), Verb: "dcs-cut", Args: []string{"replica1"}, For: long(p, r)},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // all replicas lose the store
		var all []Incident
		for n := range p.Nodes - 1 {
			all = append(all, Incident{At: within(p, r), Verb: "dcs-cut", Args: []string{"replica" + strconv.Itoa(1+n)}, For: long(p, r)})
		}
		return all
	},
	func(p *Plan, r *rand.Rand) []Incident { // requests hang instead of failing
		return []Incident{{Verb: "dcs-stall", For: long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // an agent restarts during the outage
		return []Incident{
			{Verb: "dcs-down", For: long(p, r)},
			{At: within(p, r), Verb: "kill-agent", Args: []string{target(p, r)}, For: brief(r)},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // a node fails during the outage
		verb := pick(r, "crash", "pause-host", "isolate", "kill-server")
		return []Incident{
			{Verb: "dcs-down", For: long(p, r)}, {At: within(p, r), Verb: verb, Args: []string{target(p, r)}, For: span(p, r)},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // a replica restarts while the leader relies on its promise
		return []Incident{
			{Verb: "dcs-cut", Args: []string{"leader"}, For: 3 * p.Timing.TTL},
			{At: p.Timing.TTL + within(p, r), Verb: "kill-agent", Args: []string{"replica1"}, For: brief(r)},
		}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the leader loses the store, then each replica in turn
		ttl := p.Timing.TTL
		return []Incident{
			{Verb: "dcs-cut", Args: []string{"leader"}, For: 6 * ttl},
			{At: within(p, r), Verb: "part", Args: []string{"leader", "replica1"}, For: 2*ttl + within(p, r)},
			{At: 2*ttl + within(p, r), Verb: "part", Args: []string{"leader", "replica2"}, For: 3 * ttl},
		}
	},
}

// within returns a random duration below the TTL.
func within(p *Plan, r *rand.Rand) time.Duration {
	return time.Duration(r.Int64N(int64(p.Timing.TTL)))
}

// drawOutages adds store outages to a third of the plans.
func drawOutages(p *Plan, r *rand.Rand) {
	if r.IntN(3) > 0 {
		return
	}
	for at := warmUp + time.Duration(r.Int64N(int64(20*time.Second))); at < p.Length; {
		for _, i := range outages[r.IntN(len(outages))](p, r) {
			i.At = (at + i.At).Round(time.Millisecond)
			p.Incidents = append(p.Incidents, i)
		}
		at += 2*long(p, r) + time.Duration(r.ExpFloat64()*float64(20*time.Second))
	}
}

// planned lists generators of operator actions. Some of the actions are followed by a fault.
var planned = []func(p *Plan, r *rand.Rand) []Incident{
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{switchTo(p, r)}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{switchTo(p, r), families[r.IntN(len(families))].draw(p, r)}
	},
	func(p *Plan, r *rand.Rand) []Incident { // a fault during a switchover
		return []Incident{switchTo(p, r), {
			Point: pick(r, "before ", "after ") + pick(r, switchoverPoints...), Host: "any", Nth: 1, For: pick(r, brief(r), span(p, r)),
			Verb: pick(r, "kill-agent", "kill-agent", "crash", "pause-agent", "dcs-cut", "isolate"), Args: []string{"self"},
		}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the target fails while the primary stops
		return []Incident{switchTo(p, r), {
			Point: pick(r, "before switchover/yield", "does yield/signal", "does yield/signal"), Host: "any", Nth: 1, For: pick(r, brief(r), span(p, r)),
			Verb: pick(r, "crash", "kill-server", "kill-agent", "isolate"), Args: []string{"target"},
		}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // the commit request or its reply is lost
		return []Incident{switchTo(p, r), {
			Point: "before switchover/commit", Host: "any", Nth: 1, For: span(p, r),
			Verb: "cut", Args: pick(r, []string{"self", storeHost}, []string{storeHost, "self"}),
		}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "storm", For: span(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident {
		return []Incident{{Verb: "maintenance-on", For: long(p, r)}}
	},
	func(p *Plan, r *rand.Rand) []Incident { // manual work and a fault in maintenance mode
		return []Incident{
			{Verb: "maintenance-on", For: 2 * long(p, r)},
			{Verb: "manual-stop", Args: []string{target(p, r)}, For: span(p, r)},
			leaderFaults[r.IntN(len(leaderFaults))].draw(p, r),
		}
	},
}

func switchTo(p *Plan, r *rand.Rand) Incident {
	to := "best"
	if r.IntN(2) == 0 {
		to = "replica" + strconv.Itoa(1+r.IntN(p.Nodes-1))
	}
	return Incident{Verb: "switchover", Args: []string{to}}
}

// drawPlanned adds operator actions to half of the plans.
func drawPlanned(p *Plan, r *rand.Rand) {
	if r.IntN(2) > 0 {
		return
	}
	for at := warmUp + time.Duration(r.Int64N(int64(15*time.Second))); at < p.Length; {
		do := planned[r.IntN(5)] // prefer a switchover, with or without a fault
		if r.IntN(2) == 0 {
			do = planned[r.IntN(len(planned))]
		}
		for _, i := range do(p, r) {
			if i.Point == "" {
				i.At = at.Round(time.Millisecond)
			}
			p.Incidents = append(p.Incidents, i)
			at += time.Duration(r.Int64N(int64(5 * time.Second)))
		}
		at += 10*time.Second + time.Duration(r.ExpFloat64()*float64(15*time.Second))
	}
}

// guardFaults are faults of the guard (the watchdog process that stops a primary at its deadline),
// or of the agent's requests to the guard.
var guardFaults = []func(p *Plan, r *rand.Rand) Incident{
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "pause-guard", Args: []string{target(p, r)}, For: span(p, r)}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: "kill-guard", Args: []string{target(p, r)}}
	},
	func(p *Plan, r *rand.Rand) Incident {
		return Incident{Verb: pick(r, "fail", "hang"), Args: []string{target(p, r), pick(r, "guard/", "guard/deadline")}, For: span(p, r)}
	},
}

// drawGuard enables guards in two thirds of the plans. Some of those get guard faults, and some use
// async mode, in which only guards and leases prevent two writable primaries.
func drawGuard(p *Plan, r *rand.Rand) {
	if r.IntN(3) == 0 {
		return
	}
	p.Guard = true
	if r.IntN(4) == 0 {
		p.Mode = quorum.ModeAsync
	}
	if r.IntN(3) > 0 {
		return
	}
	for at := warmUp; at < p.Length; at += time.Duration(r.ExpFloat64() * float64(30*time.Second)) {
		i := guardFaults[r.IntN(len(guardFaults))](p, r)
		i.At = at.Round(time.Millisecond)
		p.Incidents = append(p.Incidents, i)
	}
}

// drawExits adds graceful agent restarts, as during an upgrade, to a quarter of the plans.
func drawExits(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 {
		return
	}
	for at := warmUp + time.Duration(r.Int64N(int64(20*time.Second))); at < p.Length; at += time.Duration(r.ExpFloat64() * float64(40*time.Second)) {
		p.Incidents = append(p.Incidents, Incident{
			At: at.Round(time.Millisecond), Verb: "stop-agent", For: pick(r, brief(r), span(p, r)),
			Args: []string{target(p, r), string(pick(r, ha.ExitHandOver, ha.ExitStop, ha.ExitKeep))},
		})
	}
}

// drawHangs makes an agent hang in one plan in eight, usually for long enough that it must lose its
// locks.
func drawHangs(p *Plan, r *rand.Rand) {
	if r.IntN(8) > 0 {
		return
	}
	p.Incidents = append(p.Incidents, Incident{
		At: (warmUp + time.Duration(r.Int64N(int64(30*time.Second)))).Round(time.Millisecond), Verb: "hang-agent",
		Args: []string{target(p, r)}, For: pick(r, span(p, r), long(p, r), 4*p.Timing.TTL+2*p.Timing.ElectionTimeout),
	})
}
