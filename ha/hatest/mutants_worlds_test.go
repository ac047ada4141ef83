package hatest_test

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
)

// world runs one seed of a simulation in which a mutant can be caught.
type world func(t *testing.T, seed uint64) hatest.Result

// worlds are the simulations that a patch can name in its "World" header.
var worlds = map[string]world{
	"cluster": drawn(hatest.NewPlan),
	"locks": func(t *testing.T, seed uint64) hatest.Result {
		t.Helper()
		return hatest.Result{Violation: simulateLocks(t, seed)}
	},
	"promises":   drawn(promisesPlan),
	"silent":     drawn(silentPlan),
	"changes":    drawn(changesPlan),
	"bereft":     drawn(lostReplicaDiskPlan),
	"numb":       drawn(frozenCheckpointersPlan),
	"stubborn":   drawn(hungShutdownPlan),
	"hasty":      drawn(restartBeforeElectionPlan),
	"denied":     drawn(failedPromotionsPlan),
	"unsure":     drawn(ambiguousQuorumWritePlan),
	"forgotten":  drawn(lostLocalStatePlan),
	"connecting": drawn(connectingPlan),
	"outdated":   drawn(staleSyncSettingPlan),
	"undecided":  drawn(lossySwitchoversPlan),
	"unready":    drawn(lateSyncSettingPlan),
	"ahead":      drawn(divergedPrimaryPlan),
	"plans":      simulateStored,
	"beside": func(t *testing.T, seed uint64) hatest.Result {
		t.Helper()
		p := readPlan(t, "primary-lost-during-a-copy-beside")
		p.Seed, p.Expect = seed, nil
		return simulate(t, p)
	},
	"async": drawn(func(seed uint64) hatest.Plan {
		p := hatest.NewPlan(seed)
		p.Mode, p.Guard = quorum.ModeAsync, true
		return p
	}),
}

// drawn returns a world that runs the plan that the given generator creates for each seed.
func drawn(plan func(seed uint64) hatest.Plan) world {
	return func(t *testing.T, seed uint64) hatest.Result {
		t.Helper()
		return simulate(t, plan(seed))
	}
}

// storedPlan returns a world that runs one stored plan. Seed 1 runs the plan as written. Later seeds
// vary the event schedule, so that the plan keeps catching its mutant when unrelated changes shift
// the timing.
func storedPlan(name string) world {
	return func(t *testing.T, seed uint64) hatest.Result {
		t.Helper()
		p := readPlan(t, name)
		p.Seed += seed - 1
		return simulate(t, p)
	}
}

// simulateStored uses the seed as an index into the stored plans. It helps to find a plan for a
// new mutant.
func simulateStored(t *testing.T, seed uint64) hatest.Result {
	t.Helper()
	files, err := filepath.Glob("testdata/plans/*.plan")
	require.NoError(t, err)
	if seed == 0 || seed > uint64(len(files)) {
		return hatest.Result{}
	}
	name := strings.TrimSuffix(filepath.Base(files[seed-1]), ".plan")
	r := simulate(t, readPlan(t, name))
	if r.Violation != nil {
		r.Violation.Text += " (plan " + name + ")"
	}
	return r
}

// promisesPlan makes the primary depend on its standbys' promises not to vote, over a slow network,
// and then disconnects the primary from its peers.
func promisesPlan(seed uint64) hatest.Plan {
	const long = 40 * time.Second
	p := hatest.Plan{
		Seed: seed, Nodes: 3, Clients: 1, Every: time.Second, Length: 3 * time.Minute, SlowDown: 1, Retry: time.Second,
		Timing: ha.Timing{
			Margin: 500 * time.Millisecond, Request: 3 * time.Second, RemovalDelay: time.Minute, Observe: 500 * time.Millisecond,
		}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 2 * time.Millisecond, Tail: 20 * time.Millisecond, Peers: 3 * time.Second},
	}
	draw := rand.New(rand.NewPCG(seed, 2))
	for at := 15 * time.Second; at < p.Length; at += long + 15*time.Second {
		p.Incidents = append(p.Incidents,
			hatest.Incident{At: at, Verb: "dcs-cut", Args: []string{"leader"}, For: long},
			hatest.Incident{
				At: at + time.Duration(draw.Int64N(int64(20*time.Second))), Verb: "peers-cut", Args: []string{"leader"}, For: long,
			})
	}
	return p
}

// silentPlan interrupts communication with the primary for about the silence timeout, on a network
// that loses store requests.
func silentPlan(seed uint64) hatest.Plan {
	p := hatest.Plan{
		Seed: seed, Nodes: 3, Clients: 1, Every: 400 * time.Millisecond, Length: 3 * time.Minute, SlowDown: 1, Retry: time.Second,
		Timing:  ha.Timing{}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 5 * time.Millisecond, Tail: 300 * time.Millisecond, Loss: 0.05},
	}
	draw := rand.New(rand.NewPCG(seed, 4))
	some := func(low, high time.Duration) time.Duration { return low + time.Duration(draw.Int64N(int64(high-low))) }
	for at := 15 * time.Second; at < p.Length; at += some(4*time.Second, 12*time.Second) {
		lasts := some(300*time.Millisecond, 4*time.Second)
		replica := fmt.Sprintf("replica%d", 1+draw.IntN(2))
		i := []hatest.Incident{
			{Verb: "isolate", Args: []string{"leader"}, For: lasts},
			{Verb: "part", Args: []string{"leader", replica}, For: lasts},
			{Verb: "dcs-cut", Args: []string{"leader"}, For: lasts},
			{Verb: "kill-agent", Args: []string{replica}, For: lasts},
			{Verb: "peers-cut", Args: []string{"leader"}, For: lasts},
		}[draw.IntN(5)]
		i.At = at
		p.Incidents = append(p.Incidents, i)
		if draw.IntN(2) == 0 {
			p.Incidents = append(p.Incidents, hatest.Incident{At: at + lasts/2, Verb: "isolate", Args: []string{"leader"}, For: lasts})
		}
	}
	return p
}

// changesPlan causes repeated quorum changes on a network that loses replies and applies some
// writes late.
func changesPlan(seed uint64) hatest.Plan {
	p := hatest.Plan{
		Seed: seed, Nodes: 4, Clients: 2, Every: 200 * time.Millisecond, Length: 3 * time.Minute, SlowDown: 1, Retry: time.Second,
		Timing:  ha.Timing{RemovalDelay: time.Second}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 20 * time.Millisecond, Tail: time.Second, Loss: 0.05},
	}
	draw := rand.New(rand.NewPCG(seed, 3))
	for at := 15 * time.Second; at < p.Length; at += time.Second + time.Duration(draw.Int64N(int64(6*time.Second))) {
		replica := fmt.Sprintf("replica%d", 1+draw.IntN(p.Nodes-1))
		p.Incidents = append(p.Incidents, hatest.Incident{
			At: at, Verb: "kill-agent", Args: []string{replica}, For: time.Second + time.Duration(draw.Int64N(int64(8*time.Second))),
		})
		if draw.IntN(3) == 0 {
			p.Incidents = append(p.Incidents, hatest.Incident{At: at + time.Second, Verb: "kill-server", Args: []string{replica}})
		}
	}
	return p
}

// hungShutdownPlan makes both the primary's self-check and its shutdown hang. Fast failover is off,
// because its heartbeat promises would delay an election until the server has been suspended.
func hungShutdownPlan(seed uint64) hatest.Plan {
	p := hatest.Plan{
		Seed: seed, Nodes: 3, Clients: 2, Every: 200 * time.Millisecond, Length: 2 * time.Minute, SlowDown: 1, Retry: time.Second, Guard: true,
		Timing:  ha.Timing{Silence: -1}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 2 * time.Millisecond, Tail: 20 * time.Millisecond},
	}
	draw := rand.New(rand.NewPCG(seed, 4))
	for at := 15 * time.Second; at < p.Length; at += time.Minute {
		for _, what := range []string{"self-check", "stop/"} {
			p.Incidents = append(p.Incidents, hatest.Incident{
				At: at + time.Duration(draw.Int64N(int64(time.Second))), Verb: "hang", Args: []string{"leader", what}, For: 30 * time.Second,
			})
		}
	}
	return p
}

// lostReplicaDiskPlan destroys the disk of the only acknowledging replica and crashes the primary
// during the re-clone. The latest commits then exist only on the primary, so no other node may take
// over.
func lostReplicaDiskPlan(seed uint64) hatest.Plan {
	p := hatest.Plan{
		Seed: seed, Nodes: 3, Clients: 2, Every: 200 * time.Millisecond, Length: 2 * time.Minute, SlowDown: 10, Retry: time.Second,
		Timing:  ha.Timing{RemovalDelay: time.Minute}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 20 * time.Millisecond, Tail: 100 * time.Millisecond},
	}
	draw := rand.New(rand.NewPCG(seed, 5))
	for at := 15 * time.Second; at < p.Length; at += 40 * time.Second {
		p.Incidents = append(p.Incidents,
			hatest.Incident{At: at, Verb: "part", Args: []string{"leader", "replica2"}, For: 20 * time.Second},
			hatest.Incident{At: at + 2*time.Second, Verb: "lose-disk", Args: []string{"replica1"}, For: 100 * time.Millisecond},
			hatest.Incident{
				At: at + 2*time.Second + time.Duration(draw.Int64N(int64(3*time.Second))), Verb: "crash", Args: []string{"leader"}, For: 20 * time.Second,
			})
	}
	return p
}

// threeNodes returns a three-node plan without incidents.
func threeNodes(seed uint64, length time.Duration) hatest.Plan {
	return hatest.Plan{
		Seed: seed, Nodes: 3, Clients: 2, Every: 200 * time.Millisecond, Length: length, SlowDown: 1, Retry: time.Second, Mode: quorum.ModeQuorum,
		Timing:  ha.Timing{RemovalDelay: time.Second}.Defaults(),
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 2 * time.Millisecond, Tail: 20 * time.Millisecond},
	}.WithoutModule()
}

// frozenCheckpointersPlan freezes the standbys' checkpointers before a failover, so that the new
// primary's checkpointer has outdated settings.
func frozenCheckpointersPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, time.Minute)
	const at = 20 * time.Second
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "freeze", Args: []string{"b", "checkpointer"}, For: 30 * time.Second},
		{At: at, Verb: "freeze", Args: []string{"c", "checkpointer"}, For: 30 * time.Second},
		{At: at + time.Second, Verb: "crash", Args: []string{"a"}, For: 30 * time.Second},
	}
	return p
}

// restartBeforeElectionPlan restarts the only up-to-date standby just before an election and delays
// its WAL replay. The other standby lags.
func restartBeforeElectionPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 90*time.Second)
	p.Timing = ha.Timing{RemovalDelay: time.Minute}.Defaults()
	const at = 20 * time.Second
	lost := at + time.Second + time.Duration(rand.New(rand.NewPCG(seed, 6)).Int64N(int64(5*time.Second)))
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "part", Args: []string{"a", "c"}, For: 40 * time.Second},
		{At: lost, Verb: "crash", Args: []string{"a"}, For: 50 * time.Second},
		{At: lost, Verb: "crash", Args: []string{"b"}, For: time.Second},
		{At: lost, Point: "does start/launch", Host: "b", Nth: 1, Verb: "freeze", Args: []string{"b", "startup"}, For: 25 * time.Second},
	}
	return p
}

// failedPromotionsPlan destroys the primary's disk, so that both standbys must vote, and makes
// their promotions fail after they have reserved a timeline.
func failedPromotionsPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 2*time.Minute)
	const at = 20 * time.Second
	draw := rand.New(rand.NewPCG(seed, 8))
	p.Incidents = []hatest.Incident{{At: at, Verb: "lose-disk", Args: []string{"a"}, For: 40 * time.Second}}
	for _, name := range []string{"b", "c"} {
		p.Incidents = append(p.Incidents, hatest.Incident{
			At: at, Verb: "fail", Args: []string{name, "promote/signal"}, For: 15*time.Second + time.Duration(draw.Int64N(int64(20*time.Second))),
		})
	}
	return p
}

// ambiguousQuorumWritePlan disconnects the primary from the store while it removes a cascading
// standby from the quorum, so that the outcome of the write is unknown. The removed standby still
// gives promises, but the other standby can now win an election alone.
func ambiguousQuorumWritePlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 80*time.Second)
	p.Guard = true
	const at, long = 20 * time.Second, 50 * time.Second
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "replicatefrom", Args: []string{"b", "c"}},
		{At: at, Point: "before quorum/write record", Host: "a", Nth: 1, Verb: "cut", Args: []string{"dcs", "a"}, For: long},
		{At: at, Point: "after quorum/write record", Host: "a", Nth: 1, Verb: "dcs-cut", Args: []string{"a"}, For: long},
		{At: at, Point: "after quorum/write record", Host: "a", Nth: 1, Verb: "part", Args: []string{"a", "c"}, For: long},
	}
	return p
}

// lostLocalStatePlan erases the primary's local state while one standby is down, so that only one
// running node is still recorded.
func lostLocalStatePlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 80*time.Second)
	p.Timing = ha.Timing{RemovalDelay: time.Minute}.Defaults()
	const at = 20 * time.Second
	away := []string{"b", "c"}[seed%2]
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "crash", Args: []string{away}, For: 50 * time.Second},
		{At: at + time.Duration(rand.New(rand.NewPCG(seed, 9)).Int64N(int64(5*time.Second))), Verb: "lose-state", Args: []string{"a"}, For: 2 * time.Second},
	}
	return p
}

// connectingPlan pauses the primary's agent. While the election isolates a standby, that standby's
// WAL receiver is still connecting, and the startup process that should terminate it is frozen.
func connectingPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 80*time.Second)
	p.Timing = ha.Timing{RemovalDelay: time.Minute}.Defaults()
	const at = 20 * time.Second
	heals := 7*time.Second + time.Duration(rand.New(rand.NewPCG(seed, 10)).Int64N(int64(time.Second)))
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "pause-agent", Args: []string{"a"}, For: 40 * time.Second},
		{At: at + time.Second, Verb: "part", Args: []string{"a", "b"}, For: heals},
		{At: at + 2*time.Second, Verb: "kill-server", Args: []string{"b"}},
		{At: at + 7*time.Second, Verb: "freeze", Args: []string{"b", "startup"}, For: 20 * time.Second},
	}
	return p
}

// staleSyncSettingPlan brings back a node, which raises the number of required acknowledgments,
// while the standbys cannot update their own synchronous_standby_names. One of those standbys then
// takes over.
func staleSyncSettingPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 90*time.Second)
	p.Nodes = 4
	const at = 15 * time.Second
	lost := 45*time.Second + time.Duration(rand.New(rand.NewPCG(seed, 11)).Int64N(int64(5*time.Second)))
	p.Incidents = []hatest.Incident{{At: at, Verb: "crash", Args: []string{"d"}, For: 15 * time.Second}}
	for _, name := range []string{"b", "c"} {
		p.Incidents = append(p.Incidents, hatest.Incident{
			At: at + 10*time.Second, Verb: "fail", Args: []string{name, "sync/settings"}, For: lost + 15*time.Second - at,
		})
	}
	p.Incidents = append(p.Incidents, hatest.Incident{At: lost, Verb: "crash", Args: []string{"a"}, For: 30 * time.Second})
	return p
}

// lossySwitchoversPlan requests repeated switchovers on a network that loses store replies and
// applies some writes late.
func lossySwitchoversPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 3*time.Minute)
	p.Network = hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 20 * time.Millisecond, Tail: time.Second, Loss: 0.1}
	for at := 15 * time.Second; at < p.Length; at += 12 * time.Second {
		p.Incidents = append(p.Incidents, hatest.Incident{At: at, Verb: "switchover", Args: []string{"best"}})
	}
	return p
}

// lateSyncSettingPlan freezes a new primary's checkpointer while the first standbys connect.
// Commits do not wait for standbys until the checkpointer has loaded the setting. Only a primary that
// may commit alone starts with an empty one.
func lateSyncSettingPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 30*time.Second)
	p.Relaxed = []string{"a", "b", "c"}
	at := time.Duration(rand.New(rand.NewPCG(seed, 12)).Int64N(int64(200 * time.Millisecond)))
	p.Incidents = []hatest.Incident{{At: at, Verb: "freeze", Args: []string{"a", "checkpointer"}, For: 5 * time.Second}}
	return p
}

// divergedPrimaryPlan isolates a busy primary, and later needs its vote after the others have moved
// to a new timeline. Its LSN is then higher than theirs, although its timeline is older.
func divergedPrimaryPlan(seed uint64) hatest.Plan {
	p := threeNodes(seed, 2*time.Minute)
	p.Timing = ha.Timing{RemovalDelay: time.Minute}.Defaults()
	const at = 20 * time.Second
	lost := at + 20*time.Second + time.Duration(rand.New(rand.NewPCG(seed, 13)).Int64N(int64(5*time.Second)))
	p.Incidents = []hatest.Incident{
		{At: at, Verb: "isolate", Args: []string{"a"}, For: lost - at + time.Second},
		{At: at + time.Second, Verb: "load", Args: []string{"a", strconv.Itoa(17 << 20)}},
		{At: lost, Verb: "crash", Args: []string{"b"}, For: 40 * time.Second},
		{At: lost, Verb: "crash", Args: []string{"c"}, For: 5 * time.Second},
	}
	return p
}
