package hatest_test

import (
	"cmp"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

var (
	first = flag.Uint64("first", 1, "first seed of TestSimulation, TestStandbyCluster and TestCopies")
	seeds = flag.Int("seeds", prove.Size(1, 8), "number of seeds of TestSimulation, TestStandbyCluster and TestCopies")
	spend = flag.Duration("spend", 0, "TestSimulation: continue after -seeds until this much CPU time is used")
	trace = flag.Bool("trace", false, "print the hash of each seed's trace")
	save  = flag.String("save", "", "directory for the plan, minimized plan and transcript of each failure")
	marks = flag.Bool("marks", false, "print the counts of crash points and coverage marks; with 2,000 or more seeds, require all marks")
	sweep = flag.Bool("sweep", false, "TestCrashPoints, TestPairsOfCrashPoints and TestPlans: run all cases instead of a sample")
	with  = flag.String("with", "", "TestSimulation: skip seeds whose plan does not contain this text, such as \" namesake \"")
	kind  = flag.String("kind", "", "TestSimulation: generate plans that focus on this kind of swarm fault")
	fast  = flag.Bool("default-silence", false, "TestPlan: use the default silence where the plan sets none")
	plan  = flag.String("plan", "", "TestPlan: run this plan, or seed:N, once and print its transcript")
)

// TestMain makes garbage collection rare, because runs are short and allocate heavily. It uses one
// processor because only one goroutine runs at a time.
func TestMain(m *testing.M) {
	debug.SetGCPercent(2000)
	runtime.GOMAXPROCS(1)
	m.Run()
}

// cpuTime returns the CPU time that this process has used.
func cpuTime() time.Duration {
	var use syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &use); err != nil {
		return 0
	}
	return time.Duration(use.Utime.Nano() + use.Stime.Nano())
}

// summary aggregates the results of several runs.
type summary struct {
	runs, failures, excused, faulty, withFailover, failovers int
	events, storeCalls                                       uint64
	simulated                                                time.Duration
	operations, succeeded                                    int
	points, reached, excuses, matrix                         map[string]int
	interventions, assisted                                  int            // assisted counts the runs with an intervention
	reasons                                                  map[string]int // interventions by reason
}

func newSummary() *summary {
	return &summary{
		points: map[string]int{}, reached: map[string]int{}, excuses: map[string]int{}, matrix: map[string]int{}, reasons: map[string]int{},
	}
}

func (s *summary) add(r hatest.Result) {
	s.runs++
	if r.Violation != nil {
		s.failures++
	}
	if r.Excuse != "" {
		s.excused++
		kind, _, _ := strings.Cut(r.Excuse, ":")
		s.excuses[kind]++
	}
	s.interventions += len(r.Interventions)
	s.assisted += min(len(r.Interventions), 1)
	for _, reason := range r.Interventions {
		kind, _, _ := strings.Cut(reason, ":")
		s.reasons["intervention: "+kind]++
	}
	// A single incident is often one that must not cause a failover, and tags can forbid failovers.
	if len(r.Plan.Incidents) > 1 && len(r.Plan.NoFailover) < r.Plan.Nodes-1 {
		s.faulty++
		if r.Failovers > 0 {
			s.withFailover++
		}
	}
	s.failovers += r.Failovers
	s.events += r.Events
	s.storeCalls += r.StoreCalls
	s.simulated += r.Simulated
	s.operations += r.Operations
	s.succeeded += r.Succeeded
	for k, n := range r.Points {
		s.points[k] += n
	}
	for k, n := range r.Reached {
		s.reached[k] += n
	}
	for k, n := range r.Matrix {
		s.matrix[k] += n
	}
}

func (s *summary) line(cpu time.Duration) string {
	return fmt.Sprintf("seeds=%d failures=%d excused=%d interventions=%d assisted=%d events=%d simulated=%s failovers=%d speed=%.0fx",
		s.runs, s.failures, s.excused, s.interventions, s.assisted, s.events, s.simulated.Round(time.Second), s.failovers,
		s.simulated.Seconds()/cpu.Seconds())
}

// unreached returns the coverage marks that the given number of seeds should have reached but did
// not. Frequent marks are expected after 60 seeds and rare ones after 2,000. Rare marks fail the
// test only with -marks, because they would make runs with varying seeds flaky.
func (s *summary) unreached(seeds int) (frequent, rare []string) {
	all, often := hatest.Marks()
	if *kind != "" || *with != "" || seeds < 60 {
		return nil, nil
	}
	reached := func(mark string) bool { return s.reached[mark] > 0 }
	frequent = slices.DeleteFunc(slices.Clone(all[:often]), reached)
	if seeds >= 2000 {
		rare = slices.DeleteFunc(slices.Clone(all[often:]), reached)
	}
	return frequent, rare
}

// idle returns an error if the runs had too little activity to be meaningful.
func (s *summary) idle() error {
	seconds := s.simulated.Seconds()
	switch {
	case s.faulty >= 20 && s.withFailover*10 < s.faulty*7:
		return fmt.Errorf("of %d seeds with faults, only %d had a failover", s.faulty, s.withFailover)
	case s.succeeded*10 < s.operations*3:
		return fmt.Errorf("of %d client operations only %d succeeded", s.operations, s.succeeded)
	case float64(s.operations) < 5*seconds:
		return fmt.Errorf("only %.1f client operations per simulated second", float64(s.operations)/seconds)
	case float64(s.storeCalls) < 5*seconds: // idle nodes rarely access the store
		return fmt.Errorf("only %.1f store calls per simulated second", float64(s.storeCalls)/seconds)
	}
	return nil
}

// printf writes to standard output without the testing prefix, so that scripts can parse it.
func printf(format string, args ...any) { _, _ = fmt.Fprintf(os.Stdout, format, args...) }

func simulate(t *testing.T, p hatest.Plan) hatest.Result { return hatest.Simulate(t, p, nil) }

func saveFailure(t *testing.T, r hatest.Result) {
	saveFailureAs(t, r, fmt.Sprintf("seed-%d", r.Plan.Seed))
}

// saved counts the failures. Without -save only the first few are saved, because many failing seeds
// usually have one cause.
var saved int

// saveFailureAs minimizes a failure, saves the files needed to debug it, and prints their paths.
func saveFailureAs(t *testing.T, r hatest.Result, name string) {
	dir := *save
	if saved++; dir == "" {
		if saved > 3 {
			return
		}
		// scripts/in-memory deletes TMPDIR when the tests finish, but not GOTMPDIR.
		dir = filepath.Join(cmp.Or(os.Getenv("GOTMPDIR"), os.TempDir()), "hatest-failures")
	}
	require.NoError(t, os.MkdirAll(dir, 0o755))
	name = filepath.Join(dir, name)
	small := hatest.Shrink(t, r, 150, simulate)
	head := func(r hatest.Result) string { return fmt.Sprintf("# %s\n%s", r.Violation, r.Plan) }
	require.NoError(t, os.WriteFile(name+".plan", []byte(head(r)), 0o644))
	require.NoError(t, os.WriteFile(name+".small.plan", []byte(head(small)), 0o644))
	out, err := os.Create(name + ".transcript")
	require.NoError(t, err)
	hatest.Simulate(t, small.Plan, out)
	require.NoError(t, out.Close())
	writeDiagram(t, name)
	printf("    plan:            %s.plan\n", name)
	printf("    minimized plan:  %s.small.plan\n", name)
	for _, i := range small.Plan.Incidents {
		printf("        %s\n", i)
	}
	printf("    transcript:      %s.transcript\n", name)
	printf("    Mermaid diagram: %s.mmd\n", name)
	printf("    to reproduce:    go test -v ./ha/hatest -run 'TestPlan$' -args -plan %s.small.plan\n", name)
}

// writeDiagram converts a saved transcript to a Mermaid file.
func writeDiagram(t *testing.T, name string) {
	transcript, err := os.Open(name + ".transcript")
	require.NoError(t, err)
	defer func() { require.NoError(t, transcript.Close()) }()
	picture, err := os.Create(name + ".mmd")
	require.NoError(t, err)
	require.NoError(t, hatest.WriteDiagram(picture, transcript))
	require.NoError(t, picture.Close())
}

func TestSimulation(t *testing.T) {
	sum, began := newSummary(), cpuTime()
	run := 0
	for ; run < *seeds || cpuTime()-began < *spend; run++ {
		seed := *first + uint64(run)
		p := hatest.NewPlan(seed)
		if *kind != "" {
			p = hatest.NewPlanOf(seed, *kind)
		}
		if !strings.Contains(p.String(), *with) {
			continue
		}
		r := simulate(t, p)
		sum.add(r)
		if *trace {
			printf("seed=%d trace=%016x\n", seed, r.Trace)
		}
		if r.Excuse != "" {
			printf("seed=%d excuse=%q nodes=%d core=%v leaves=%q\n", seed, r.Excuse, r.Plan.Nodes, r.Plan.Core, r.Plan.Leaves)
		}
		for _, reason := range r.Interventions {
			printf("seed=%d intervention=%q\n", seed, reason)
		}
		if r.Violation != nil {
			t.Errorf("seed %d: %s", seed, r.Violation)
			printf("seed=%d failure=%q\n", seed, r.Violation)
			saveFailure(t, r)
		}
	}
	printf("%s\n", sum.line(cpuTime()-began))
	if *marks {
		for _, m := range []map[string]int{sum.points, sum.reached, sum.matrix, sum.excuses, sum.reasons} {
			for _, k := range slices.Sorted(maps.Keys(m)) {
				printf("%8d %s\n", m[k], k)
			}
		}
		printf("with faults %d, of these with a failover %d; operations %d, succeeded %d; store calls %d\n",
			sum.faulty, sum.withFailover, sum.operations, sum.succeeded, sum.storeCalls)
	}
	if sum.failures > 0 || *spend > 0 {
		printf("to reproduce: go test -v -timeout 0 ./ha/hatest -run 'TestSimulation$' -args -first %d -seeds %d\n", *first, run)
	}
	if sum.runs >= 100 {
		require.NoError(t, sum.idle())
	}
	if sum.runs >= 2000 && *kind == "" && *with == "" {
		require.Less(t, sum.excused*200, sum.runs, "at least 0.5%% of the runs were excused: %v", sum.excuses)
	}
	frequent, rare := sum.unreached(run)
	if len(rare) > 0 {
		printf("rare situations that no run reached: %s\n", strings.Join(rare, "; "))
	}
	if *marks {
		frequent = append(frequent, rare...)
	}
	require.Empty(t, frequent, "no run reached these situations (first seed %d)", *first)
}

// TestPlan runs the plan given by -plan and prints its transcript, for debugging.
func TestPlan(t *testing.T) {
	if *plan == "" {
		t.Skip("no -plan")
	}
	text, err := os.ReadFile(*plan)
	if seed, isSeed := strings.CutPrefix(*plan, "seed:"); isSeed {
		var n uint64
		n, err = strconv.ParseUint(seed, 10, 64)
		text = []byte(hatest.NewPlan(n).String())
	}
	require.NoError(t, err)
	p, err := hatest.ParsePlan(string(text))
	require.NoError(t, err)
	if *fast {
		p, _ = withDefaultSilence(p)
	}
	r := hatest.Simulate(t, p, os.Stdout)
	printf("violation=%v excuse=%q failovers=%d interventions=%d trace=%016x\n", r.Violation, r.Excuse, r.Failovers, len(r.Interventions), r.Trace)
	require.Nil(t, r.Violation)
}

// excuseOf returns the excuse that a stored plan declares, or "".
func excuseOf(text string) string {
	_, after, _ := strings.Cut(text, "\n# Excuse: ")
	kind, _, _ := strings.Cut(after, "\n")
	return kind
}

// withDefaultSilence returns the plan with fast failover enabled wherever the plan leaves the
// "silence" timeout unset, and reports whether that changed anything. The plan language disables
// fast failover by default, but the product enables it.
func withDefaultSilence(p hatest.Plan) (hatest.Plan, bool) {
	changed := false
	enable := func(timing *ha.Timing) {
		if timing.Silence < 0 {
			timing.Silence = 0
			*timing, changed = timing.Defaults(), true
		}
	}
	p.Own = slices.Clone(p.Own)
	enable(&p.Timing)
	enable(&p.Next)
	for n := range p.Own {
		enable(&p.Own[n].Timing)
	}
	return p, changed
}

// slowOnly matches an expectation that is marked as valid only without fast failover.
var slowOnly = regexp.MustCompile(`(?m)^# Only without fast failover: .*\nexpect .*$`)

// TestPlans replays a sample of the stored plans. With PGHAD_EXHAUSTIVE=1 it replays all of them,
// also with the product's default timeout for fast failover, and checks every third plan for
// determinism. With -sweep it checks all of them.
func TestPlans(t *testing.T) {
	files, err := filepath.Glob("testdata/plans/*.plan")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for n, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".plan")
		t.Run(name, func(t *testing.T) {
			// The sample depends on the names, so that a new plan does not change it.
			if crc32.ChecksumIEEE([]byte(name))%32 != 0 && !*sweep {
				prove.OnlyExhaustive(t)
			}
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			p, err := hatest.ParsePlan(string(text))
			require.NoError(t, err)
			again, err := hatest.ParsePlan(p.String())
			require.NoError(t, err)
			require.Equal(t, p, again, "the plan must survive a round trip through its text form")
			check := func(t *testing.T, p hatest.Plan) {
				t.Helper()
				r := simulate(t, p)
				require.Nil(t, r.Violation, "%s", r.Violation)
				kind, _, _ := strings.Cut(r.Excuse, ":")
				require.Equal(t, excuseOf(string(text)), kind, r.Excuse)
				if n%3 == 0 && prove.Exhaustive() || *sweep {
					require.Equal(t, r.Trace, simulate(t, p).Trace)
				}
			}
			t.Run("as-written", func(t *testing.T) { check(t, p) })
			general, err := hatest.ParsePlan(slowOnly.ReplaceAllString(string(text), ""))
			require.NoError(t, err)
			if fast, changed := withDefaultSilence(general); changed && (prove.Exhaustive() || *sweep) {
				t.Run("default-silence", func(t *testing.T) { check(t, fast) })
			}
		})
	}
}

// TestIdleNodesReadRarely verifies that the nodes of a stable cluster read from the store less than
// once per lease renewal.
func TestIdleNodesReadRarely(t *testing.T) {
	prove.OnlyExhaustive(t)
	const text = `seed 1
nodes 3
clients 2 every=200ms
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=20ms loss=0 stale=0
`
	p, err := hatest.ParsePlan(text + "length 1m\n")
	require.NoError(t, err)
	short := simulate(t, p)
	// A switchover that is scheduled far in the future must not increase the polling rate.
	p, err = hatest.ParsePlan(text + `length 10m
at 20s schedule b 9m 1m
expect from 25s until 9m15s switchover scheduled
expect switchover done
`)
	require.NoError(t, err)
	long := simulate(t, p)
	require.Nil(t, long.Violation, "%s", long.Violation)
	reads, periods := long.StoreReads-short.StoreReads, (long.Simulated-short.Simulated)/p.Timing.RenewEvery
	require.Greater(t, long.Succeeded, 1000, "clients must be able to write")
	t.Logf("three nodes made %d reads in %d renewal periods", reads, periods)
	require.Less(t, reads, uint64(3*periods), "reads of three nodes in %d renewal periods", periods)
}

// BenchmarkSimulation reports simulated seconds and failovers per second of CPU time. It runs the
// seeds inside a test because synctest requires a *testing.T.
func BenchmarkSimulation(b *testing.B) {
	sum, began, seed := newSummary(), cpuTime(), *first
	ok := testing.RunTests(func(string, string) (bool, error) { return true, nil }, []testing.InternalTest{{
		Name: b.Name(),
		F: func(t *testing.T) {
			for b.Loop() {
				sum.add(simulate(t, hatest.NewPlan(seed)))
				seed++
			}
		},
	}})
	if !ok {
		b.Fatal("the simulation failed")
	}
	cpu := (cpuTime() - began).Seconds()
	b.ReportMetric(sum.simulated.Seconds()/cpu, "simulated-s/cpu-s")
	b.ReportMetric(float64(sum.failovers)/cpu, "failovers/cpu-s")
	b.ReportMetric(float64(sum.events)/cpu, "events/cpu-s")
}
