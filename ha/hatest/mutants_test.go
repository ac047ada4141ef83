package hatest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/mutant"
	"github.com/pghad/pghad/internal/test/prove"
)

var (
	mutants         = flag.String("mutants", "", "TestMutants: comma-separated mutant names (default: all)")
	mutantSeeds     = flag.Int("mutant-seeds", 500, "TestMutants: maximum number of seeds for detecting each mutant")
	mutantElsewhere = flag.Bool("mutants-elsewhere", false, "TestMutants: verify that other packages' tests detect a mutant only if its patch lists them")
	mutantFirst     = flag.Uint64("mutant-first", 1, "TestMutants: the first seed")
	hunt            = flag.String("hunt", "", "TestHunt: run seeds until the named mutant violates an expected rule")
)

// elsewhere lists the packages that -mutants-elsewhere tests. The store backends are omitted
// because they use only locks.
var elsewhere = []string{"./dcs/lock/...", "./ha", "./internal/decide/election", "./internal/localstate", "./ha/quorum", "./ha/record", "./internal/decide/rejoin", "./ha/role", "./internal/decide/switchover", "./ha/syncrep", "./ha/api", "./pg", "./internal/pgmodel", "./internal/test/integration", "./examples/..."}

// simulated matches the tests in other packages that use the simulator or inject bugs themselves.
const simulated = "TestLockerRandom|TestLockerMutants|TestClusters|TestPlantedBug.*"

// TestPatchesApply verifies that every mutant patch applies to the current source.
func TestPatchesApply(t *testing.T) {
	t.Parallel()
	combineMutants(t)
}

// combineMutants returns an overlay with all mutants.
func combineMutants(t *testing.T) string {
	t.Helper()
	var all []*mutant.Mutant
	for _, patch := range mutantPatches(t) {
		m := readMutant(t, patch)
		m.namesTests(t)
		all = append(all, m.Mutant)
	}
	overlay, err := mutant.Combine(t.TempDir(), moduleRoot, all)
	require.NoError(t, err)
	return overlay
}

// TestMutants checks that the simulator catches planted defects. It builds this package's tests once,
// with all patches in testdata/mutants. For each selected patch, it activates the defect and runs the
// patch's plan or world until an expected rule is violated. The same run must be clean without the
// defect. See testdata/mutants/README.md.
func TestMutants(t *testing.T) {
	t.Parallel()
	prove.Only(t, "mutants")
	overlay := combineMutants(t)
	binary := filepath.Join(t.TempDir(), "mutants.test")
	out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	for _, name := range chosen(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := readMutant(t, filepath.Join("testdata", "mutants", name+".patch"))
			if *mutantElsewhere {
				alone, err := m.Overlay(t.TempDir(), moduleRoot)
				require.NoError(t, err)
				m.isFoundBelow(t, alone, m.found)
				m.passesElsewhere(t, alone)
			} else if len(m.found) > 0 && !m.found[0].needsServers() {
				m.isFoundBelow(t, overlay, m.found[:1])
			}
			m.isFound(t, binary)
		})
	}
}

func mutantPatches(t *testing.T) []string {
	t.Helper()
	patches, err := filepath.Glob("testdata/mutants/*.patch")
	require.NoError(t, err)
	require.NotEmpty(t, patches)
	return patches
}

func mutantName(patch string) string { return strings.TrimSuffix(filepath.Base(patch), ".patch") }

// storedSeeds is the number of schedules of a stored plan that are tried.
const storedSeeds = 20

// chosen returns the names of the mutants to run.
func chosen(t *testing.T) []string {
	t.Helper()
	if *mutants != "" {
		return strings.Split(*mutants, ",")
	}
	var all []string
	for _, patch := range mutantPatches(t) {
		all = append(all, mutantName(patch))
	}
	return all
}

// planted is a mutant (a patch that plants a bug) together with its parsed header.
type planted struct {
	*mutant.Mutant
	world  world            // the simulation that catches it
	seeds  int              // the number of seeds within which it must be caught
	expect []string         // the rules whose violation counts as detection
	found  []detectingTests // other tests that also detect it
}

// detectingTests names the tests in one package that detect a mutant.
type detectingTests struct {
	dir   string
	tests []string
}

// needsServers reports whether the tests start PostgreSQL. Those fail only after long timeouts.
func (l detectingTests) needsServers() bool {
	return l.dir == "./internal/test/integration" || strings.HasPrefix(l.dir, "./examples/")
}

// huntResult is the output of TestHunt.
type huntResult struct {
	Seed   uint64         `json:"seed"`
	Rule   string         `json:"rule"` // empty if the mutant was not detected
	Text   string         `json:"text"`
	Others map[string]int `json:"others"` // counts of unexpected violations in earlier seeds
}

// isFound verifies that TestHunt detects the mutant. The binary has this package's tests and all mutants.
func (m *planted) isFound(t *testing.T, binary string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary,
		"-test.run", "^TestHunt$", "-test.timeout", "0", "-hunt", m.Name, "-mutant-seeds", fmt.Sprint(*mutantSeeds), "-mutant-first", fmt.Sprint(*mutantFirst),
		"-save", *save)
	cmd.Env = append(os.Environ(), m.Env())
	out := m.run(t, cmd)
	var found huntResult
	_, output, ok := bytes.Cut(out, []byte(huntResultPrefix))
	require.True(t, ok, "%s", out)
	require.NoError(t, json.NewDecoder(bytes.NewReader(output)).Decode(&found), "%s", out)
	require.NotEmpty(t, found.Rule, "not detected in %d seeds by any of %q; other violations: %v", m.seeds, m.expect, found.Others)
	t.Logf("detected by seed %d: %s (earlier violations: %v)", found.Seed, found.Text, found.Others)

	if clean := m.world(t, found.Seed).Violation; clean != nil {
		require.NotContains(t, m.expect, clean.Rule, "seed %d also violates the rule without the mutant: %s", found.Seed, clean)
	}
}

// namesTests verifies that the tests in the patch's "Found" header exist.
func (m *planted) namesTests(t *testing.T) {
	t.Helper()
	for _, below := range m.found {
		files, err := filepath.Glob(filepath.Join(moduleRoot, below.dir, "*_test.go"))
		require.NoError(t, err)
		for _, name := range below.tests {
			require.True(t, slices.ContainsFunc(files, func(file string) bool {
				source, err := os.ReadFile(file)
				return err == nil && bytes.Contains(source, []byte("func "+name+"("))
			}), "%s: Found: test %s does not exist in %s", m.Name, name, below.dir)
		}
	}
}

// isFoundBelow verifies that the given tests detect the mutant without the simulator.
func (m *planted) isFoundBelow(t *testing.T, overlay string, tiers []detectingTests) {
	t.Helper()
	for _, below := range tiers {
		cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run", "^("+strings.Join(below.tests, "|")+")$", below.dir)
		cmd.Dir = moduleRoot
		cmd.Env = append(os.Environ(), m.Env())
		out, _ := cmd.CombinedOutput() // expected to fail; the output is checked below
		for _, name := range below.tests {
			require.Contains(t, string(out), "--- FAIL: "+name+" ", "%s: %s does not detect the mutant", m.Name, name)
		}
	}
}

// passesElsewhere verifies that the other packages' tests pass with the mutant, except for those
// that the patch lists. It tests one package at a time, because they start servers and other
// mutants run concurrently.
func (m *planted) passesElsewhere(t *testing.T, overlay string) {
	t.Helper()
	packages := m.concerned(t, overlay)
	require.NotEmpty(t, packages)
	for _, pkg := range packages {
		skip := []string{simulated}
		for _, below := range m.found {
			if strings.HasSuffix(pkg, strings.TrimPrefix(below.dir, ".")) {
				skip = append(skip, below.tests...)
			}
		}
		cmd := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-skip", "^("+strings.Join(skip, "|")+")$", pkg)
		cmd.Dir = moduleRoot
		out, err := cmd.CombinedOutput()
		assert.NoError(t, err, "%s is detected by tests in %s that the patch does not list:\n%s", m.Name, pkg, out)
	}
}

// concerned returns the packages in elsewhere whose tests depend on a package that the overlay
// changes.
func (m *planted) concerned(t *testing.T, overlay string) []string {
	t.Helper()
	text, err := os.ReadFile(overlay)
	require.NoError(t, err)
	var files struct {
		Replace map[string]string `json:"Replace"`
	}
	require.NoError(t, json.Unmarshal(text, &files))
	var dirs []string
	for file := range files.Replace {
		dirs = append(dirs, filepath.Dir(file))
	}
	changed := strings.Fields(m.list(t, "{{.ImportPath}}", dirs))
	var packages []string
	for line := range strings.Lines(m.list(t, "{{.ImportPath}}{{range .Deps}} {{.}}{{end}}", elsewhere)) {
		deps := strings.Fields(line)
		tested, isTest := strings.CutSuffix(deps[0], ".test")
		if isTest && slices.ContainsFunc(changed, func(one string) bool { return slices.Contains(deps, one) }) {
			packages = append(packages, tested)
		}
	}
	return packages
}

// list runs "go list -test" with the given format.
func (m *planted) list(t *testing.T, format string, packages []string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-test", "-f", format}, packages...)...)
	cmd.Dir = moduleRoot
	return string(m.run(t, cmd))
}

// run runs a command and returns its output.
func (m *planted) run(t *testing.T, cmd *exec.Cmd) []byte {
	t.Helper()
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s: %s\n%s", m.Name, cmd, out)
	return out
}

// huntResultPrefix starts the output line that contains a huntResult.
const huntResultPrefix = "\nhunt result: "

// TestHunt searches for a violation. TestMutants runs it with an active mutant.
func TestHunt(t *testing.T) {
	if *hunt == "" {
		t.Skip("no -hunt")
	}
	m := readMutant(t, filepath.Join("testdata", "mutants", *hunt+".patch"))
	found := huntResult{Others: map[string]int{}}
	for n := range m.seeds {
		seed := *mutantFirst + uint64(n)
		r := m.world(t, seed)
		violation := r.Violation
		if violation == nil {
			continue
		}
		if slices.Contains(m.expect, violation.Rule) {
			found.Seed, found.Rule, found.Text = seed, violation.Rule, violation.String()
			if *save != "" && n > 0 && r.Plan.Nodes > 0 {
				saveFailureAs(t, r, m.Name)
			}
			break
		}
		found.Others[violation.Rule]++
	}
	line, err := json.Marshal(found)
	require.NoError(t, err)
	_, err = fmt.Fprintf(os.Stdout, "%s%s\n", huntResultPrefix, line)
	require.NoError(t, err)
}

// moduleRoot is the directory to which the paths in a patch are relative.
var moduleRoot = filepath.Join("..", "..")

// readMutant reads a mutant patch. The patch header names the plan or simulation that exposes the
// defect, and the oracle rules that may detect it.
func readMutant(t *testing.T, path string) *planted {
	t.Helper()
	m, err := mutant.Read(path)
	require.NoError(t, err)
	p := &planted{Mutant: m, world: worlds["cluster"], seeds: *mutantSeeds, expect: m.Header["Expect"]}
	if name := m.Header["World"]; len(name) > 0 {
		p.world = worlds[name[0]]
	}
	if slices.Contains(m.Header["World"], "copies") {
		p.world = copiesWorld(hatest.NewCopiesPlan, p.expect)
	}
	require.NotNil(t, p.world, "%s names an unknown world", path)
	if name := m.Header["Plan"]; len(name) > 0 {
		plan, fallback := storedWorld(t, name[0], p.expect), p.world
		p.world = func(t *testing.T, seed uint64) hatest.Result {
			t.Helper()
			if seed > storedSeeds {
				return fallback(t, seed-storedSeeds)
			}
			return plan(t, seed)
		}
		if len(m.Header["World"]) == 0 {
			p.seeds = min(p.seeds, storedSeeds)
		}
	}
	for _, found := range m.Header["Found"] {
		words := strings.Fields(found)
		require.Greater(t, len(words), 1, "%s: Found: %s: expected a package and test names", path, found)
		p.found = append(p.found, detectingTests{words[0], words[1:]})
	}
	require.NotEmpty(t, p.expect, "%s has no Expect header", path)
	return p
}

// TestLocks verifies that the lock simulation reports no violation without a mutant.
func TestLocks(t *testing.T) {
	for seed := range uint64(10) {
		require.Nil(t, simulateLocks(t, seed+1), "seed %d", seed+1)
	}
}

const (
	ruleTwoLeases = "two leases in force"
	ruleNoLease   = "lock rarely acquired"
)

// simulateLocks runs Lockers that compete for one lock over a lossy network with repeated
// partitions. After every event it checks that at most one lease is valid according to its holder's
// clock.
func simulateLocks(t *testing.T, seed uint64) (violation *hatest.Violation) {
	t.Helper()
	holders := map[string]func() bool{} // by host, reports whether its lease is valid
	var mu sync.Mutex
	terms := 0
	cfg := hatest.Config{
		Seed: seed, Hosts: []string{"a", "b", "c"},
		Network: hatest.Network{LatencyMin: time.Millisecond, LatencyMax: 2 * time.Second, Tail: 3 * time.Second, Loss: 0.1},
		Agent: func(ctx context.Context, env hatest.Env) error {
			return compete(ctx, env, func(lease *lock.Lease) {
				mu.Lock()
				defer mu.Unlock()
				terms++
				holders[env.Name] = func() bool { return lease.Context().Err() == nil && env.Clock.Now().Before(lease.Until()) }
			})
		},
	}
	hatest.Run(t, cfg, func(w *hatest.World) {
		overlap := func() bool {
			var both []string
			for _, name := range w.Hosts() {
				if inForce := holders[name]; inForce != nil && inForce() {
					both = append(both, name)
				}
			}
			if len(both) > 1 {
				violation = &hatest.Violation{Rule: ruleTwoLeases, Text: fmt.Sprint(both), At: w.Now()}
			}
			return violation != nil
		}
		fault := rand.New(rand.NewPCG(seed, 1))
		spell := func(most time.Duration) bool {
			return w.RunUntil(time.Duration(1+fault.Int64N(int64(most))), overlap)
		}
		w.Start()
		for range 12 {
			if spell(15 * time.Second) {
				return
			}
			host := w.Hosts()[fault.IntN(3)]
			links := [][2]string{{host, "dcs"}, {"dcs", host}}[fault.IntN(2):]
			for _, l := range links {
				w.Cut(l[0], l[1])
			}
			found := spell(20 * time.Second)
			for _, l := range links {
				w.Heal(l[0], l[1])
			}
			if found {
				return
			}
		}
		if terms < 3 {
			violation = &hatest.Violation{Rule: ruleNoLease, Text: fmt.Sprintf("only %d terms", terms), At: w.Now()}
		}
	})
	return violation
}

// compete is an agent that acquires the lock whenever it can. Its safety margin is deliberately
// shorter than the request timeout.
func compete(ctx context.Context, env hatest.Env, won func(*lock.Lease)) error {
	locker, err := lock.NewLocker(lock.LockerConfig{
		Store: env.Store, TTL: 10 * time.Second, RenewEvery: 3 * time.Second, Margin: 500 * time.Millisecond, Request: 3 * time.Second,
		Clock: env.Clock, Wall: env.Wall, Logger: env.Logger,
	})
	if err != nil {
		return fmt.Errorf("agent of %s: %w", env.Name, err)
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }() // fails once the simulation has ended
	for {
		lease, err := locker.Acquire(ctx, "/locks/one", []byte(env.Name))
		if err != nil {
			return fmt.Errorf("agent of %s: %w", env.Name, err)
		}
		won(lease)
		<-lease.Context().Done()
		_ = lease.Release(context.WithoutCancel(ctx)) // on failure, the lock expires
		if ctx.Err() != nil {
			return nil
		}
	}
}
