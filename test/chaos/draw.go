package main

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	// warmUp is the time before the first fault.
	warmUp = 4 * time.Second
	// faultInterval is the time between faults, if all fault families fit into the run.
	faultInterval = 9 * time.Second
	// minFaultInterval is the minimum time between faults if not all fault families fit into the
	// run.
	minFaultInterval = 5 * time.Second
	// After every faultsPerRound faults, there is a period of calmTime without faults. That period
	// is longer than the last fault plus the allowed recovery time, so it exposes an outage that
	// continues without a cause.
	faultsPerRound = 12
	calmTime       = 28 * time.Second
	// loadSize is the amount of WAL that a load incident writes. It is more than PostgreSQL has
	// preallocated.
	loadSize = 128 << 20
)

// timing is short enough to replace a failed node within seconds, and long enough for a busy host.
var timing = ha.Timing{
	TTL: 5 * time.Second, RenewEvery: time.Second, Margin: 1500 * time.Millisecond, Observe: 500 * time.Millisecond,
	Request: time.Second, RemovalDelay: 2 * time.Second, ElectionTimeout: 5 * time.Second,
}.Defaults()

// timingOn returns the timing for a store. S3 and DynamoDB get the slower defaults, because their
// writes are serialized and each needs a read and a put. A store with 0.2 s latency could not keep
// up with three renewals per second.
func timingOn(store string) ha.Timing {
	if store == testbed.StoreS3 || store == testbed.StoreDynamoDB {
		return ha.Timing{}.Defaults()
	}
	return timing
}

// draw generates random faults.
type draw struct {
	*rand.Rand

	plan  *hatest.Plan
	kinds []string // process kinds not yet used in this round
}

// newPlan generates a random plan from the given fault families. Each family occurs once before any
// is repeated.
func newPlan(o options, families []string) hatest.Plan {
	p := hatest.Plan{
		Seed: o.seed, Nodes: o.nodes, Clients: 4, Every: 50 * time.Millisecond, Length: o.duration, SlowDown: 1,
		Retry: 200 * time.Millisecond, Timing: timingOn(o.store), Mode: o.mode, Guard: true,
		Network: hatest.Network{LatencyMin: 100 * time.Microsecond, LatencyMax: 2 * time.Millisecond, Tail: 50 * time.Millisecond},
	}
	d := &draw{Rand: rand.New(rand.NewPCG(o.seed, 0)), plan: &p}
	faulty := o.duration - warmUp - calmTime*time.Duration(len(families)/faultsPerRound)
	every := min(max(faulty/time.Duration(max(len(families), 1)), minFaultInterval), faultInterval)
	var deck []string
	for n, at := 1, warmUp; at < o.duration-every/2 && len(families) > 0; n, at = n+1, at+every {
		if len(deck) == 0 {
			deck = d.shuffled(families...)
		}
		// Add jitter so that faults are not synchronized with any timer.
		begin := at + time.Duration(d.Int64N(int64(every/4)))
		for _, i := range faults[deck[0]].draw(d) {
			i.At = (begin + i.At).Round(time.Millisecond)
			p.Incidents = append(p.Incidents, i)
		}
		deck = deck[1:]
		if n%faultsPerRound == 0 {
			at += calmTime
		}
	}
	return p
}

func (d *draw) shuffled(names ...string) []string {
	names = slices.Clone(names)
	d.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

func (d *draw) one(verb string, lasts time.Duration, args ...string) []hatest.Incident {
	return []hatest.Incident{{Verb: verb, Args: args, For: lasts}}
}

func (d *draw) pick(from ...string) string { return from[d.IntN(len(from))] }

func (d *draw) standby() string { return "replica" + strconv.Itoa(1+d.IntN(d.plan.Nodes-1)) }

func (d *draw) leaderMostly() string {
	if d.IntN(3) > 0 {
		return "leader"
	}
	return d.standby()
}

// long returns a duration longer than a lease, which forces a failover.
func (d *draw) long() time.Duration { return d.leases(1.3, 2) }

// span returns a duration that may be shorter or longer than a lease.
func (d *draw) span() time.Duration { return d.leases(0.2, 1.6) }

func (d *draw) leases(from, to float64) time.Duration {
	return time.Duration((from + (to-from)*d.Float64()) * float64(d.plan.Timing.TTL)).Round(time.Millisecond)
}

// delay returns a link delay between barely noticeable and longer than the request timeout.
func (d *draw) delay() string {
	return (time.Duration(20+d.IntN(1200)) * time.Millisecond).String()
}

// process generates a fault for one kind of PostgreSQL process, such as the checkpointer, on a node
// that runs such a process. Each kind is used once before any kind is repeated.
func (d *draw) process(verb string, lasts time.Duration) []hatest.Incident {
	if len(d.kinds) == 0 {
		d.kinds = d.shuffled("startup", "receiver", "checkpointer", "backend", "postmaster")
	}
	kind := d.kinds[0]
	d.kinds = d.kinds[1:]
	switch kind {
	case "startup", "receiver":
		return d.one(verb, lasts, d.standby(), kind)
	case "backend":
		if verb == "freeze" { // freeze-commit covers backends
			kind = "checkpointer"
		}
		return d.one(verb, lasts, "leader", kind)
	default:
		return d.one(verb, lasts, d.leaderMostly(), kind)
	}
}

// oneWay cuts one direction of a link to or from the leader.
func (d *draw) oneWay() []hatest.Incident {
	ends := [][]string{{"leader", storePlace}, {storePlace, "leader"}, {"leader", d.standby()}, {d.standby(), "leader"}}[d.IntN(4)]
	return d.one("cut", d.long(), ends...)
}

// peersCut cuts an agent off from the other agents and from the store at the same time, because an
// agent needs the other agents when it cannot reach the store.
func (d *draw) peersCut() []hatest.Incident {
	whose, lasts := d.leaderMostly(), d.long()
	return []hatest.Incident{{Verb: "peers-cut", Args: []string{whose}, For: lasts}, {At: time.Millisecond, Verb: "dcs-cut", Args: []string{whose}, For: lasts}}
}

// fullDisk fills a disk and generates WAL, because a primary notices a full disk only when it needs
// a new file.
func (d *draw) fullDisk() []hatest.Incident {
	whose := d.leaderMostly()
	return []hatest.Incident{
		{Verb: "fill-disk", Args: []string{whose}, For: d.long()},
		{At: 100 * time.Millisecond, Verb: "load", Args: []string{"leader", strconv.Itoa(loadSize)}},
	}
}
