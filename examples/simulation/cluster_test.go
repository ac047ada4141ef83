package simulation_test

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
)

var (
	hurry     = flag.Bool("hurry", false, "enable the deliberate bug: a new primary accepts clients before synchronous replication is configured")
	planFirst = flag.Uint64("first", 1, "first seed for TestClusters")
	planSeeds = flag.Uint64("seeds", defaultSeeds(), "number of seeds for TestClusters")
	planFile  = flag.String("plan", "", "replay the plan in this file")
)

// exhaustive enables the slower checks, which continuous integration runs.
var exhaustive = os.Getenv("PGHAD_EXHAUSTIVE") != ""

func defaultSeeds() uint64 {
	if exhaustive {
		return 8
	}
	return 2
}

// exampleAgent runs examples/agent on a simulated host. It is the same code that examples/agent/run
// uses with real servers.
func exampleAgent(p hatest.Plan, bug bool) hatest.Agent {
	return func(ctx context.Context, env hatest.Env) error {
		a, err := agent.New(agent.Config{
			Cluster: "sim", Name: env.Name, Host: env.Address, Port: env.Port, Create: env.Name == "a", Timing: p.Timing,
			Store: env.Store, Postgres: env.Postgres, Disk: env.Disk,
			Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects, Hurry: bug,
		})
		if err != nil {
			return err
		}
		return a.Run(ctx)
	}
}

// faults lists the incidents that the example agent can handle. It does not support maintenance
// mode or configuration changes, and it needs an operator when a server or disk misbehaves.
var faults = []string{
	"crash", "kill-agent", "kill-server", "kill-backend", "pause-agent", "pause-host", "suspend", "freeze", "pause-replay", "lose-disk",
	"isolate", "cut", "part", "dcs-cut", "dcs-down", "dcs-stall", "expire", "wall", "rate", "cancel", "switchover", "cancel-switchover",
}

// plan generates the plan for a seed, restricted to the supported faults.
func plan(seed uint64) hatest.Plan {
	p := hatest.NewPlan(seed)
	p.Mode, p.Guard, p.Expect = quorum.ModeQuorum, false, nil
	// If the quorum record lists only two nodes, a diverged replica must keep its old data while it
	// re-clones, which this agent does not support.
	p.Nodes, p.Core = max(p.Nodes, 3), nil
	p.Incidents = slices.DeleteFunc(p.Incidents, func(i hatest.Incident) bool { return !slices.Contains(faults, i.Verb) })
	return p
}

// TestClusters simulates clusters of the example agent under faults. It shrinks a failing run to a
// minimal plan and prints the plan for use with -plan.
func TestClusters(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run it without -short")
	}
	if *planFile != "" {
		replay(t, *planFile)
		return
	}
	failovers := 0
	for seed := *planFirst; seed < *planFirst+*planSeeds; seed++ {
		p := plan(seed)
		r := hatest.SimulateAgent(t, p, exampleAgent(p, *hurry), nil)
		if r.Violation != nil {
			small := shrink(t, r, *hurry)
			t.Fatalf("seed %d: %s\nminimal plan (%d of %d incidents); replay it with -plan FILE:\n\n%s",
				seed, small.Violation, len(small.Plan.Incidents), len(r.Plan.Incidents), small.Plan)
		}
		failovers += r.Failovers
	}
	t.Logf("%d clusters, %d failovers", *planSeeds, failovers)
}

// TestPlans replays the stored plans, each of which once exposed a bug.
func TestPlans(t *testing.T) {
	files, err := filepath.Glob("testdata/*.plan")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) { replay(t, file) })
	}
}

func replay(t *testing.T, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	p, err := hatest.ParsePlan(string(text))
	require.NoError(t, err)
	var transcript strings.Builder
	r := hatest.SimulateAgent(t, p, exampleAgent(p, *hurry), &transcript)
	t.Log(transcript.String())
	require.Nil(t, r.Violation)
}

// TestClusterBugIsFound verifies that the simulator detects the deliberate bug. With
// PGHAD_EXHAUSTIVE=1, it also shrinks the failure to a small part of the incidents. The number that
// remains depends on the seed.
func TestClusterBugIsFound(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run it without -short")
	}
	for seed := uint64(1); seed <= 10; seed++ {
		p := plan(seed)
		r := hatest.SimulateAgent(t, p, exampleAgent(p, true), nil)
		if r.Violation == nil {
			continue
		}
		if !exhaustive {
			return // shrinking takes up to 60 further runs
		}
		small := shrink(t, r, true)
		t.Logf("seed %d, %d of %d incidents: %s\n%s", seed, len(small.Plan.Incidents), len(p.Incidents), small.Violation, small.Plan)
		require.LessOrEqual(t, len(small.Plan.Incidents), max(3, len(p.Incidents)/4))
		again := hatest.SimulateAgent(t, small.Plan, exampleAgent(small.Plan, true), nil)
		require.Equal(t, small.Violation, again.Violation, "the same plan must produce the same run")
		require.Nil(t, hatest.SimulateAgent(t, small.Plan, exampleAgent(small.Plan, false), nil).Violation, "the plan must pass without the bug")
		return
	}
	t.Fatal("the deliberate bug was not detected")
}

func shrink(t *testing.T, r hatest.Result, bug bool) hatest.Result {
	t.Helper()
	return hatest.Shrink(t, r, 60, func(t *testing.T, p hatest.Plan) hatest.Result {
		t.Helper()
		return hatest.SimulateAgent(t, p, exampleAgent(p, bug), nil)
	})
}
