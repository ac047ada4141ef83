package hatest_test

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/simworld"
)

// TestCopies runs generated plans of two clusters that share an ancestor.
func TestCopies(t *testing.T) {
	prove.SkipIfShort(t)
	var (
		runs, failures, commits int
		simulated               time.Duration
	)
	violations, reached := map[string]int{}, map[string]int{}
	for seed := *first; seed < *first+uint64(*seeds); seed++ {
		p := hatest.NewCopiesPlan(seed)
		if !strings.Contains(p.String(), *with) {
			continue
		}
		r := hatest.SimulateCopies(t, p, nil)
		runs, commits, simulated = runs+1, commits+r.Commits, simulated+r.Simulated
		for what, n := range r.Reached {
			reached[what] += n
		}
		if *trace {
			printf("seed=%d trace=%016x\n", seed, r.Trace)
		}
		for _, v := range r.Violations {
			violations[v.Rule]++
			t.Errorf("seed %d: %s", seed, v)
			saveCopiesFailure(t, p, v.Rule)
		}
		failures += min(len(r.Violations), 1)
	}
	printf("seeds=%d failures=%d commits=%d simulated=%s\n", runs, failures, commits, simulated.Round(time.Second))
	printCounts(violations)
	if *marks {
		printCounts(reached)
	}
	if failures > 0 {
		printf("to print a transcript: go test -v ./ha/hatest -run 'TestCopiesPlan$' -args -plan seed:N\n")
	}
	require.GreaterOrEqual(t, float64(commits), simulated.Seconds(), "the clients must be able to write")
}

func printCounts(counts map[string]int) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		printf("%8d %s\n", counts[name], name)
	}
}

// violationOf returns the first violation of any of the rules, or nil.
func violationOf(r hatest.CopiesResult, rules ...string) *hatest.Violation {
	for _, v := range r.Violations {
		if slices.Contains(rules, v.Rule) {
			return v
		}
	}
	return nil
}

// saveCopiesFailure removes the steps that the violation of a rule does not need, and saves the
// remaining plan in the directory given by -save.
func saveCopiesFailure(t *testing.T, p *hatest.CopiesPlan, rule string) {
	t.Helper()
	if *save == "" {
		return
	}
	small := *p
	simworld.Shrink(func() []hatest.CopiesStep { return small.Steps }, func(left []hatest.CopiesStep) bool {
		candidate := small
		candidate.Steps = left
		fails := violationOf(hatest.SimulateCopies(t, &candidate, nil), rule) != nil
		if fails {
			small = candidate
		}
		return fails
	})
	require.NoError(t, os.MkdirAll(*save, 0o755))
	name := filepath.Join(*save, fmt.Sprintf("copies-%d-%s.plan", p.Seed, strings.ReplaceAll(rule, " ", "-")))
	text := fmt.Sprintf("# %s\n%s", violationOf(hatest.SimulateCopies(t, &small, nil), rule), &small)
	require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
	printf("    minimized plan: %s\n", name)
}

func readCopiesPlan(t *testing.T, path string) *hatest.CopiesPlan {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	p, err := hatest.ParseCopiesPlan(string(text))
	require.NoError(t, err)
	return p
}

// TestCopiesPlan runs the plan given by -plan and prints its transcript, for debugging.
func TestCopiesPlan(t *testing.T) {
	if *plan == "" {
		t.Skip("no -plan")
	}
	var p *hatest.CopiesPlan
	if text, isSeed := strings.CutPrefix(*plan, "seed:"); isSeed {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err)
		p = hatest.NewCopiesPlan(seed)
	} else {
		p = readCopiesPlan(t, *plan)
	}
	printf("%s\n", p)
	r := hatest.SimulateCopies(t, p, os.Stdout)
	printf("violations=%v trace=%016x\n", r.Violations, r.Trace)
	require.Empty(t, r.Violations)
}

// TestCopiesPlans replays the stored plans.
func TestCopiesPlans(t *testing.T) {
	prove.OnlyExhaustive(t)
	files, err := filepath.Glob("testdata/copies/*.plan")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".plan"), func(t *testing.T) {
			r := hatest.SimulateCopies(t, readCopiesPlan(t, file), nil)
			require.Empty(t, r.Violations, "%v", r.Violations)
			require.Positive(t, r.Commits)
		})
	}
}

// TestCopiesDeterminism verifies that a seed produces the same trace with a perturbed goroutine
// order, and with a transcript.
func TestCopiesDeterminism(t *testing.T) {
	prove.OnlyExhaustive(t)
	for seed := *first; seed < *first+*again; seed++ {
		p := hatest.NewCopiesPlan(seed)
		want := hatest.SimulateCopies(t, p, io.Discard).Trace
		restore := simworld.Perturb(seed)
		got := hatest.SimulateCopies(t, p, nil).Trace
		restore()
		require.Equal(t, want, got, "seed %d", seed)
	}
}

func TestCopiesPlanText(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		p := hatest.NewCopiesPlan(seed)
		parsed, err := hatest.ParseCopiesPlan(p.String())
		require.NoError(t, err)
		require.Equal(t, p, parsed)
	}
	for _, line := range []string{"nodes 3", "nodes 3 9", "mode eager", "dance", "wait", "wait soon", "settle first", "move third all stop", "clone first all own-address"} {
		_, err := hatest.ParseCopiesPlan("nodes 3 3\n" + line)
		require.Error(t, err, line)
	}
	_, err := hatest.ParseCopiesPlan("seed 1\nsettle")
	require.Error(t, err, "the number of nodes is required")
}
