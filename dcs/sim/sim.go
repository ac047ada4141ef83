package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	firstSeed = flag.Uint64("sim.first", 1, "dcs/sim: first seed to simulate")
	seeds     = flag.Int("sim.seeds", 0, "dcs/sim: number of seeds to simulate (0 uses the test's setting)")
	planFile  = flag.String("sim.plan", "", "dcs/sim: simulate only the plan in this file and print its transcript")
)

// Simulation defines a program and the invariants that it must satisfy under faults. Program and at
// least one of Always and Eventually are required. All other fields have defaults.
type Simulation struct {
	// Program is the production code that runs on each node. It gets its store, clocks and other
	// dependencies from env. It must return soon after ctx is done, and wait for its goroutines.
	//
	// If it returns an error, it is restarted a second later, as by a service manager. If it returns
	// nil, it has finished and is restarted only after a crash.
	Program func(ctx context.Context, env *Env) error

	// Always is called after each event. It returns an error if an invariant is violated, or one
	// that wraps [ErrInconclusive] if it cannot decide.
	Always func(*Run) error
	// Eventually is called repeatedly after all faults have ended, until it returns nil to indicate
	// that the programs have recovered. If that takes longer than Recovery, its error becomes the
	// failure.
	Eventually func(*Run) error
	Recovery   time.Duration // default 1 min

	Nodes int // number of nodes; default 3
	// Trouble lists the kinds of faults to inject. Nil means [Usual], and an empty non-nil slice
	// means none.
	Trouble []Trouble
	Every   time.Duration // mean interval between incidents; default 10 s
	Length  time.Duration // duration of the fault period; default 90 s
	// TTL is the TTL of the program's locks. Fault durations are distributed around it. The default
	// is 10 s, as in package dcs/lock.
	TTL time.Duration

	Seeds int // number of runs; default 100; overridden by -sim.seeds
}

// defaults validates s and returns a copy with the defaults filled in.
func (s Simulation) defaults() (*Simulation, error) {
	if s.Program == nil {
		return nil, errors.New("sim: Simulation.Program is required")
	}
	if s.Always == nil && s.Eventually == nil {
		return nil, errors.New("sim: Simulation.Always or Simulation.Eventually is required")
	}
	if s.Nodes < 0 || s.Nodes > maxNodes || min(s.Recovery, s.Every, s.Length, s.TTL) < 0 || s.Seeds < 0 {
		return nil, fmt.Errorf("sim: a Simulation must have 1 to %d Nodes and no negative durations or counts", maxNodes)
	}
	for _, kind := range s.Trouble {
		if _, known := verbs[string(kind)]; !known && kind != Loss {
			return nil, fmt.Errorf("sim: unknown Trouble %q", kind)
		}
	}
	if s.Trouble == nil {
		s.Trouble = Usual()
	}
	orElse := func(d *time.Duration, standard time.Duration) {
		if *d == 0 {
			*d = standard
		}
	}
	orElse(&s.Recovery, time.Minute)
	orElse(&s.Every, 10*time.Second)
	orElse(&s.Length, 90*time.Second)
	orElse(&s.TTL, 10*time.Second)
	if s.Nodes == 0 {
		s.Nodes = 3
	}
	if s.Seeds == 0 {
		s.Seeds = 100
	}
	return &s, nil
}

// Check simulates the program once per seed, and fails the test with a [Failure] if a check is
// violated. It first runs the saved plans in testdata/sim/NAME, where NAME is the name of the test.
//
// Inconclusive runs are counted and shown with -v. The test fails if all runs are inconclusive.
func Check(t *testing.T, simulation Simulation) {
	t.Helper()
	s, err := simulation.defaults()
	if err != nil {
		t.Fatal(err)
	}
	if *planFile != "" {
		s.show(t, *planFile)
		return
	}
	s.checkSaved(t)
	if *seeds > 0 {
		s.Seeds = *seeds
	}
	sum, err := s.check(t)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(sum)
}

// check runs all seeds. It returns an error for a violation, or if the runs prove nothing.
func (s *Simulation) check(t *testing.T) (*tally, error) {
	t.Helper()
	sum := &tally{counts: map[string]int{}}
	for n := range s.Seeds {
		out := s.run(t, s.plan(*firstSeed+uint64(n)), nil)
		if out.err != nil {
			f := s.failure(t, out)
			f.keep = planDir(t)
			return nil, errors.Join(errors.New(f.String()), f.save(t.ArtifactDir()))
		}
		if err := s.brokenRule(t, out, n%repeatEvery == 0); err != nil {
			return nil, err
		}
		sum.add(out)
	}
	if sum.judged == 0 {
		return nil, fmt.Errorf("all runs were inconclusive, so this test proves nothing: %s", sum)
	}
	return sum, nil
}

// Find simulates the program until a check is violated and returns the failure, or nil if there is
// none. It does not fail the test, so it can verify that the checks detect a deliberate bug.
func Find(t *testing.T, simulation Simulation) *Failure {
	t.Helper()
	s, err := simulation.defaults()
	if err != nil {
		t.Fatal(err)
	}
	for n := range s.Seeds {
		if out := s.run(t, s.plan(1+uint64(n)), nil); out.err != nil {
			return s.failure(t, out)
		}
	}
	return nil
}

// Replay simulates one plan and returns its failure, or nil. An inconclusive run returns a Failure
// whose Err wraps [ErrInconclusive].
func Replay(t *testing.T, simulation Simulation, plan Plan) *Failure {
	t.Helper()
	s, err := simulation.defaults()
	if err != nil {
		t.Fatal(err)
	}
	return s.replay(t, plan)
}

func (s *Simulation) replay(t *testing.T, plan Plan) *Failure {
	t.Helper()
	if plan.nodes == 0 {
		t.Fatal("sim: the plan is empty; create one with ParsePlan")
	}
	var transcript strings.Builder
	out := s.run(t, plan, &transcript)
	if out.err == nil && out.inconclusive == nil {
		return nil
	}
	if out.err == nil {
		out.err = out.inconclusive
	}
	return newFailure(out, len(plan.incidents), transcript.String())
}

// checkSaved runs this test's saved plans.
func (s *Simulation) checkSaved(t *testing.T) {
	t.Helper()
	files, err := filepath.Glob(filepath.FromSlash(planDir(t)) + "/*.plan")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".plan"), func(t *testing.T) {
			if f := s.replay(t, readPlan(t, file)); f != nil {
				t.Fatal(f)
			}
		})
	}
}

// planDir returns the directory of a test's saved plans.
func planDir(t *testing.T) string { return path.Join("testdata/sim", t.Name()) }

func readPlan(t *testing.T, file string) Plan {
	t.Helper()
	text, err := os.ReadFile(file) //nolint:gosec // the path comes from the test
	if err != nil {
		t.Fatal(err)
	}
	plan, err := ParsePlan(string(text))
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return plan
}

// show runs one plan and logs its transcript.
func (s *Simulation) show(t *testing.T, file string) {
	t.Helper()
	var transcript strings.Builder
	out := s.run(t, readPlan(t, file), &transcript)
	t.Log("\n" + transcript.String())
	if out.err != nil {
		t.Fatalf("at %s: %v", out.at.Round(time.Millisecond), out.err)
	}
	if out.inconclusive != nil {
		t.Fatal(out.inconclusive)
	}
}

// tally accumulates statistics over runs.
type tally struct {
	runs, judged, incidents, effects int
	reasons                          []string
	counts                           map[string]int
}

func (c *tally) add(out outcome) {
	c.runs++
	c.incidents += out.injected
	c.effects += len(out.effects)
	if out.inconclusive == nil {
		c.judged++
		return
	}
	why := out.inconclusive.Error()
	if c.counts[why]++; c.counts[why] == 1 {
		c.reasons = append(c.reasons, why)
	}
}

func (c *tally) String() string {
	text := fmt.Sprintf("%d runs with %d incidents and %d effects, %d judged", c.runs, c.incidents, c.effects, c.judged)
	slices.SortStableFunc(c.reasons, func(a, b string) int { return c.counts[b] - c.counts[a] })
	for n, why := range c.reasons {
		if n == 5 {
			return text + fmt.Sprintf("\n    and %d more reasons", len(c.reasons)-n)
		}
		text += fmt.Sprintf("\n    %d not judged: %s", c.counts[why], why)
	}
	return text
}
