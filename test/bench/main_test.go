package main

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// asProgram is the environment variable that makes the test binary run main instead of the tests.
const asProgram = "PGHAD_BENCH_AS_PROGRAM"

// TestMain runs main when a test starts the test binary as the benchmark or as its sweeper.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "-sweep" || os.Getenv(asProgram) != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func TestFlags(t *testing.T) {
	t.Parallel()
	o, err := parse(nil, nil)
	require.NoError(t, err)
	require.Equal(t, pages, o.out, "a full run writes the report")
	require.Contains(t, o.systems, "patroni")
	require.NotContains(t, o.systems, "patroni-async", "patroni-async runs only on request")

	o, err = parse([]string{"-systems", "pghad,patroni-fastest", "-scenarios", "kill-node"}, nil)
	require.NoError(t, err)
	require.Empty(t, o.out, "a partial run must not overwrite the report")
	require.Equal(t, []string{"pghad", "patroni-tuned"}, o.systems)
	require.Equal(t, []string{"kill-node"}, o.scenarios)
	require.Equal(t, "go run ./test/bench -scenarios kill-node -systems pghad,patroni-fastest", o.command)

	for flag, want := range map[string]string{
		"-systems=stolon": `unknown name "stolon"; valid names are pghad, `, "-scenarios=rain": `unknown name "rain"; valid names are idle, `,
		"-repeats=-1": "must not be negative", "rain": `unexpected argument "rain"`,
	} {
		_, err := parse([]string{flag}, new(bytes.Buffer))
		require.ErrorContains(t, err, want)
	}
}

func TestLargeFlags(t *testing.T) {
	t.Parallel()
	o, err := parse([]string{"-large"}, nil)
	require.NoError(t, err)
	require.Equal(t, pages, o.out)
	require.Equal(t, []string{"pghad", byHand, "patroni"}, o.systems)
	require.GreaterOrEqual(t, o.size.bytes(), int64(3<<30))
	require.GreaterOrEqual(t, o.size.dirty().bytes(), int64(1<<30))

	o, err = parse([]string{"-large", "-size", "100"}, nil)
	require.NoError(t, err)
	require.Empty(t, o.out, "a trial must not overwrite the report")

	for _, args := range []string{"-size 100", "-large -size -1", "-large -size 1", "-large -routes", "-large -size 100 -out ./docs/"} {
		_, err := parse(strings.Fields(args), new(bytes.Buffer))
		require.Error(t, err, args)
	}

	out := t.TempDir()
	require.NoError(t, publish(recordedLarge(), out, nil))
	o, err = parse([]string{"-large", "-size", "100", "-out", out}, nil)
	require.NoError(t, err)
	require.ErrorContains(t, measure(t.Context(), o, nil, nil), "-size 3072", "results of different sizes must not be combined")
}

// TestLargeRun runs the large profile at a small size.
func TestLargeRun(t *testing.T) {
	prove.Only(t, "programs")
	needHosts(t)
	for _, c := range [][2]string{{ours, hostScenario}, {byHand, hostScenario}, {byHand, switchoverScenario}} {
		t.Run(c[0]+"/"+c[1], func(t *testing.T) {
			run := runOnce(t, "-large", "-size", "60", "-systems", c[0], "-scenarios", c[1])
			require.Empty(t, run.Stuck)
			require.Zero(t, run.Lost+run.TwoWriters)
			require.GreaterOrEqual(t, run.Large.Table, int64(60<<20))
			require.GreaterOrEqual(t, run.Large.Dirty, int64(20<<20))
			require.GreaterOrEqual(t, run.Large.Stalled, run.Outage)
			require.Greater(t, run.Rejoin, run.Large.Recovery+run.Large.Rewind)
			require.Equal(t, c == [2]string{byHand, hostScenario}, run.Large.Rewind > 0)
		})
	}
}

// TestShortRun runs one scenario against pghad.
func TestShortRun(t *testing.T) {
	prove.Only(t, "programs")
	needHosts(t)
	found := runOnce(t, "-systems", "pghad", "-scenarios", hostScenario)
	require.Positive(t, found.Acknowledged)
	require.Empty(t, found.Stuck)
	require.Zero(t, found.Lost)
	require.Zero(t, found.TwoWriters)
	require.Positive(t, found.Outage, "a failover must cause measurable downtime")
}

// TestUntidyRun measures a fault that needs a disk, and that only new connections notice.
func TestUntidyRun(t *testing.T) {
	prove.Only(t, "programs")
	needHosts(t)
	found := runOnce(t, "-worst", "-systems", "pghad", "-scenarios", "postmaster-hangs")
	require.Empty(t, found.Stuck)
	require.Zero(t, found.Lost+found.TwoWriters)
	require.False(t, found.Capped)
	require.GreaterOrEqual(t, found.Outage, clientTimeout)
}

// TestRunCounts verifies the default numbers of runs, and which earlier runs count toward them.
func TestRunCounts(t *testing.T) {
	t.Parallel()
	o, err := parse([]string{"-systems", "pghad,patroni,pg_auto_failover", "-scenarios", hostScenario}, nil)
	require.NoError(t, err)
	require.Zero(t, o.limit)
	b := &bench{options: o, results: recorded(), part: &part{Section: sectionDowntime}}
	missing := func() (counts []int) {
		for _, c := range b.selected() {
			counts = append(counts, b.missingRuns(c, c.scenarios[0]))
		}
		return counts
	}
	require.Equal(t, []int{5, 3, 3}, missing())
	b.resume = true
	require.Equal(t, []int{1, 0, 3}, missing())
	b.results.add(b.part, measured{System: "pghad", Scenario: hostScenario, Error: "timed out"}, true)
	require.ErrorContains(t, b.checkComplete(), ": pghad lose-host (1), pg_auto_failover lose-host (3);")
}

// TestTwoWriters verifies that the benchmark detects two writers. When Patroni's agent is killed,
// its server keeps running, and in asynchronous mode that server still acknowledges writes after
// another node has taken over.
func TestTwoWriters(t *testing.T) {
	prove.Only(t, "patroni")
	needHosts(t)
	if missing := (contender{needs: []string{patroniProgram, etcdProgram}}).missing(patroniProgram); missing != "" {
		testbed.Skipf(t, "%s is not installed; run scripts/install-deps patroni", missing) // also skip in CI, because some distributions do not package it
	}
	found := runOnce(t, "-systems", "patroni-async", "-scenarios", "kill-agent")
	require.Positive(t, found.TwoWriters)
	require.Contains(t, found.Conflict, "sent after the newer timeline", "the conflict must follow a takeover")
}

// TestWitnessRun measures throughput and a failover that needs the witness's WAL.
func TestWitnessRun(t *testing.T) {
	prove.Only(t, "programs")
	needHosts(t)
	run := runOnce(t, "-witness", "-scenarios", throughputScenario)
	require.Len(t, run.Rates, pairsPerRun)
	require.Positive(t, run.WitnessMemory)
	run = runOnce(t, "-witness", "-scenarios", "lose-primary-ahead")
	require.Empty(t, run.Stuck)
	require.Zero(t, run.Lost+run.TwoWriters)
	require.Positive(t, run.Outage)
}

// runOnce runs one scenario against one system through the command line. It checks the generated
// report and that nothing is left behind.
func runOnce(t *testing.T, args ...string) measured {
	t.Helper()
	out, temporary := t.TempDir(), testbed.Dir(t)
	cmd := program(t, temporary, append(args, "-repeats", "1", "-out", out)...)
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	r, err := readResults(filepath.Join(out, "benchmarks.json"))
	require.NoError(t, err)
	require.Len(t, r.Parts, 1)
	require.Len(t, r.Parts[0].Runs, 1, "%s", output)
	text, err := os.ReadFile(filepath.Join(out, "benchmarks.md"))
	require.NoError(t, err)
	require.Equal(t, page(r), string(text))
	requireNothingLeft(t, temporary)
	return r.Parts[0].Runs[0]
}

// TestInterrupted verifies that an interrupted or killed invocation keeps its finished runs, and
// leaves no processes or temporary files behind.
func TestInterrupted(t *testing.T) {
	prove.Only(t, "programs")
	needHosts(t)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
		t.Run(sig.String(), func(t *testing.T) {
			out, temporary := t.TempDir(), testbed.Dir(t)
			cmd := program(t, temporary, "-systems", "pghad", "-scenarios", idleScenario, "-rest", "1s", "-repeats", "1000", "-out", out)
			progress, err := cmd.StderrPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())
			lines := bufio.NewScanner(progress)
			for runs := 0; runs < 2; { // the first run is saved before the second one starts
				require.True(t, lines.Scan(), "the benchmark exited")
				t.Log(lines.Text())
				if strings.Contains(lines.Text(), "per node") {
					runs++
				}
			}
			require.NoError(t, cmd.Process.Signal(sig))
			require.Error(t, cmd.Wait())
			requireNothingLeft(t, temporary)
			r, err := earlierResults(out)
			require.NoError(t, err)
			require.NotEmpty(t, r.runs(sectionDowntime, "pghad", idleScenario))
		})
	}
}

// needHosts skips the test unless the benchmark can run PostgreSQL on simulated hosts.
func needHosts(t *testing.T) {
	t.Helper()
	testbed.NeedPostgres(t)
	if os.Geteuid() != 0 {
		testbed.Skipf(t, "the benchmark requires root")
	}
}

// program returns a command that runs the benchmark with its temporary files in the given
// directory.
func program(t *testing.T, temporary string, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Env = append(os.Environ(), asProgram+"=yes", "TMPDIR="+temporary)
	return cmd
}

// requireNothingLeft waits until the cleanup has removed all files and processes.
func requireNothingLeft(t *testing.T, temporary string) {
	t.Helper()
	require.Eventually(t, func() bool {
		left, err := os.ReadDir(temporary)
		return err == nil && len(left) == 0 && len(testbed.Running(temporary)) == 0
	}, time.Minute, 20*time.Millisecond, "processes: %s", strings.Join(testbed.Running(temporary), "; "))
}
