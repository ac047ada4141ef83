package hatest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// Simulation describes an agent for [Check]. Only Agent is required.
type Simulation struct {
	// Agent runs on each simulated host, under the rules for an [Agent]. It can use any namespace and
	// cluster name. It must use plan.Timing and plan.Mode, and must bootstrap the cluster only on the
	// host named "a". [Env.NodeConfig] does that for an agent that is based on ha.Node.
	Agent func(ctx context.Context, env Env, plan Plan) error
	// Seeds is the number of random plans to run. The default is 20.
	Seeds int
	// Adjust, if set, can modify each random plan, for example to remove the incidents that the agent
	// is not meant to handle.
	Adjust func(*Plan)
}

const (
	defaultSeeds = 20
	// maxShrinkRuns limits the runs that Check spends on minimizing a failing plan.
	maxShrinkRuns = 200
	// A failure report ends with reportLines lines of the transcript, cut to reportWidth characters.
	reportLines = 25
	reportWidth = 160
)

// NodeConfig returns the configuration of an ha.Node that runs on this host under the given plan.
// The caller can add a Policy or Events.
func (env Env) NodeConfig(cluster string, plan Plan) ha.NodeConfig {
	return ha.NodeConfig{
		Cluster: cluster, Name: env.Name, Host: env.Address, Port: env.Port, Place: env.Address,
		Bootstrap: env.Name == "a", Timing: plan.Timing, Mode: plan.Mode,
		Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, API: env.API,
		Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects,
		StoreHosts: plan.storeHosts,
	}
}

// Check runs an agent through random faults and fails the test if an oracle is violated. The report
// contains the violation, a minimized plan and the last events. The full transcript is written to
// t.ArtifactDir.
//
// Check first replays the plans in testdata/hatest/NAME/*.plan, where NAME is the name of the test.
// Its random plans give all nodes the same settings and never change the cluster's configuration,
// because applying that configuration is up to the program around ha.Node.
func Check(t *testing.T, simulation Simulation) {
	t.Helper()
	summary, err := simulation.check(t)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(summary)
}

func (s Simulation) check(t *testing.T) (summary string, err error) {
	t.Helper()
	if s.Agent == nil || s.Seeds < 0 {
		return "", errors.New("hatest: Simulation needs an Agent, and Seeds must not be negative")
	}
	files, err := filepath.Glob(filepath.Join(savedPlansDir(t), "*.plan"))
	if err != nil {
		return "", fmt.Errorf("hatest: could not list saved plans: %w", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file) //nolint:gosec // the test's own data
		if err != nil {
			return "", fmt.Errorf("hatest: could not read saved plan: %w", err)
		}
		plan, err := ParsePlan(string(text))
		if err != nil {
			return "", fmt.Errorf("hatest: invalid plan %s: %w", file, err)
		}
		if result := s.run(t, plan); result.Violation != nil {
			return "", s.report(t, result, file)
		}
	}
	seeds, failovers, excused := cmp.Or(s.Seeds, defaultSeeds), 0, 0
	for n := range seeds {
		plan := s.plan(uint64(n) + 1)
		result := s.run(t, plan)
		if result.Violation != nil {
			small := Shrink(t, result, maxShrinkRuns, s.run)
			return "", s.report(t, small, fmt.Sprintf("seed %d, reduced from %d to %d incidents", plan.Seed, len(plan.Incidents), len(small.Plan.Incidents)))
		}
		failovers += result.Failovers
		if result.Excuse != "" {
			excused++
		}
	}
	return fmt.Sprintf("%d saved plans and %d seeds passed (%d failovers, %d excused runs)", len(files), seeds, failovers, excused), nil
}

func savedPlansDir(t *testing.T) string {
	t.Helper()
	return filepath.Join("testdata", "hatest", filepath.FromSlash(t.Name()))
}

// plan returns the plan for a seed, without per-node settings and configuration changes. It also
// omits "lock-role", because an agent does not have to maintain the replication role.
func (s Simulation) plan(seed uint64) Plan {
	p := NewPlan(seed)
	p.Own, p.Next, p.First, p.NoFailover, p.Relaxed, p.Interval, p.Expect = nil, ha.Timing{}, nil, nil, nil, 0, nil
	p.Incidents = slices.DeleteFunc(p.Incidents, func(i Incident) bool {
		return slices.Contains([]string{"mode", "strict", "replicatefrom", "clonefrom", "slot", "lock-role"}, i.Verb)
	})
	if s.Adjust != nil {
		s.Adjust(&p)
	}
	return p
}

func (s Simulation) agent(plan Plan) Agent {
	return func(ctx context.Context, env Env) error {
		err := s.Agent(ctx, env, plan)
		if err != nil && ctx.Err() == nil {
			env.Logger.ErrorContext(ctx, "agent exited", "error", err)
		}
		return err
	}
}

func (s Simulation) run(t *testing.T, plan Plan) Result {
	t.Helper()
	return SimulateAgent(t, plan, s.agent(plan), nil)
}

// report describes a failed run, and saves its plan and transcript.
func (s Simulation) report(t *testing.T, result Result, origin string) error {
	t.Helper()
	var transcript, b strings.Builder
	SimulateAgent(t, result.Plan, s.agent(result.Plan), &transcript)
	indent := func(text string) string { return "    " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") }
	fmt.Fprintf(&b, "%s\n\nPlan (%s):\n\n%s\n\n", result.Violation, origin, indent(result.Plan.String()))
	fmt.Fprintf(&b, "Last events:\n\n%s\n\n", indent(strings.Join(lastEvents(transcript.String()), "\n")))
	fmt.Fprintf(&b, "To replay this plan in every run, save it as %s.\n", filepath.Join(savedPlansDir(t), "NAME.plan"))
	b.WriteString("To keep the plan and the full transcript, run go test with -artifacts.")
	return errors.Join(errors.New(b.String()),
		os.WriteFile(filepath.Join(t.ArtifactDir(), "failure.plan"), []byte(result.Plan.String()), 0o600),
		os.WriteFile(filepath.Join(t.ArtifactDir(), "failure.transcript"), []byte(transcript.String()), 0o600))
}

// lastEvents returns the last incidents and agent log messages up to the violation. It omits
// requests, timers and server events, which make up most of a transcript.
func lastEvents(transcript string) (events []string) {
	for line := range strings.Lines(transcript) {
		fields := strings.Fields(line) // time, source, text
		if len(fields) < 3 || !strings.HasSuffix(fields[1], ":") && !slices.Contains([]string{"---", "===", "!!!"}, fields[1]) {
			continue
		}
		if text := []rune(strings.Join(fields, " ")); len(text) > reportWidth {
			events = append(events, string(text[:reportWidth])+"...")
		} else {
			events = append(events, string(text))
		}
		if fields[1] == "!!!" {
			break
		}
	}
	return events[max(0, len(events)-reportLines):]
}

// detectCluster returns a commit hook that points the oracles and operators at the cluster whose
// records the agents write first, so that an agent can use any namespace and cluster name.
func (s *simulation) detectCluster() func(host string, txn dcs.Txn) {
	detected := false
	return func(_ string, txn dcs.Txn) {
		for _, op := range txn.Then {
			if detected {
				return
			}
			parts := strings.SplitN(op.Key, "/", 4) // "", namespace, cluster, record
			if len(parts) < 4 {
				continue
			}
			keys, err := record.NewKeys(parts[1], parts[2])
			if err != nil {
				continue
			}
			detected = op.Key == keys.Initialize() || op.Key == keys.Leader() ||
				strings.HasPrefix(op.Key, keys.Member("")) || strings.HasPrefix(op.Key, keys.Alive(""))
			if detected && keys != s.keys {
				s.keys, s.reader = keys, stored.NewReader(keys)
				s.oracle.useKeys()
			}
		}
	}
}
