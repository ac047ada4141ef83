package hatest_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"hash/fnv"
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
	"github.com/pghad/pghad/internal/mutant"
	"github.com/pghad/pghad/internal/prove"
)

var (
	mutants         = flag.String("mutants", "", "TestMutants: which mutants are played: names with commas between, or all; default a sample that the commit chooses")
	mutantSeeds     = flag.Int("mutant-seeds", 500, "TestMutants: within so many seeds each defect must be found")
	mutantElsewhere = flag.Bool("mutants-elsewhere", false, "TestMutants: the tests outside this package must not find the defects, but for those that a patch names")
	mutantFirst     = flag.Uint64("mutant-first", 1, "TestMutants: the first seed")
	hunt            = flag.String("hunt", "", "TestHunt: the name of a mutant; run seeds until a rule is broken that it is expected to break")
)

// elsewhere are the packages whose tests must not find a mutant. Those of the stores are
// not among them: they use locks alone.
var elsewhere = []string{"./dcs/lock", "./ha", "./ha/election", "./ha/leadership", "./ha/localstate", "./ha/quorum", "./ha/record", "./ha/rejoin", "./ha/role", "./ha/switchover", "./ha/syncrep", "./ha/api", "./pg", "./pg/pgtest", "./internal/integration", "./examples/..."}

// simulated are tests outside this package that use it to find defects, and
// tests that plant defects themselves.
const simulated = "TestLockerRandom|TestLockerMutants|TestClusters|TestPlantedBug.*"

// mutantSlots bounds how many mutants are built and run at once.
var mutantSlots = make(chan struct{}, 2)

// TestPatchesApply to the code as it is: each plants its defect there.
func TestPatchesApply(t *testing.T) {
	t.Parallel()
	prove.Only(t, "mutants")
	for _, patch := range mutantPatches(t) {
		m, err := mutant.Read(patch)
		require.NoError(t, err)
		_, err = m.Overlay(t.TempDir(), moduleRoot)
		require.NoError(t, err)
	}
}

// TestMutants checks that the simulator catches planted defects. For each selected patch in
// testdata/mutants it builds this package's tests with the defect and runs the patch's plan or
// world until an expected rule is violated. The same run must be clean without the defect. Without
// -mutants it runs a sample that depends on the commit. See testdata/mutants/README.md.
func TestMutants(t *testing.T) {
	t.Parallel()
	prove.Only(t, "mutants")
	patches := mutantPatches(t)
	played := chosen(t, patches)
	sayf("of %d mutants these are played (-mutants all: every one): %s\n", len(patches), strings.Join(played, ", "))
	for _, patch := range patches {
		name := mutantName(patch)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := readMutant(t, patch)
			overlay, err := m.Overlay(t.TempDir(), moduleRoot)
			require.NoError(t, err)
			m.namesTests(t)
			if !slices.Contains(played, name) {
				t.Skip("not selected; use -mutants all to run every mutant")
			}
			mutantSlots <- struct{}{}
			defer func() { <-mutantSlots }()
			if *mutantElsewhere {
				m.isFoundBelow(t, overlay, m.found)
				m.passesElsewhere(t, overlay)
			} else if len(m.found) > 0 && !m.found[0].needsServers() {
				m.isFoundBelow(t, overlay, m.found[:1])
			}
			m.isFound(t, overlay)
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

// mutantSample is how many mutants are played by default.
const mutantSample = 8

// chosen are the names of the mutants that are played. In the sample each patch has
// the same chance: they are sorted by a hash of name and commit.
func chosen(t *testing.T, patches []string) []string {
	t.Helper()
	all := make([]string, len(patches))
	for i, patch := range patches {
		all[i] = mutantName(patch)
	}
	switch *mutants {
	case "all":
		return all
	case "":
	default:
		names := strings.Split(*mutants, ",")
		require.Subset(t, all, names)
		return names
	}
	turn := turns(t)
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(turn(a), turn(b)) })
	return slices.Sorted(slices.Values(all[:min(mutantSample, len(all))]))
}

// turns gives each name a number that is another one with each commit, so that all have
// their turn.
func turns(t *testing.T) func(name string) uint64 {
	t.Helper()
	commit, err := exec.CommandContext(t.Context(), "git", "rev-parse", "HEAD").Output()
	if err != nil {
		commit = nil // not a working tree: always the same sample
	}
	return func(name string) uint64 {
		h := fnv.New64a()
		_, _ = fmt.Fprintf(h, "%s %s", bytes.TrimSpace(commit), name)
		return h.Sum64()
	}
}

// planted is a defect in the code under test.
type planted struct {
	*mutant.Mutant
	world  world       // the simulation that catches it
	seeds  int         // the number of seeds within which it must be caught
	expect []string    // the rules by which it may be found
	found  []lowerTier // that find it, too
}

// lowerTier are tests of one package that find a defect.
type lowerTier struct {
	dir   string
	tests []string
}

// needsServers reports whether the tests start PostgreSQL. Those fail only after long timeouts.
func (l lowerTier) needsServers() bool {
	return l.dir == "./internal/integration" || strings.HasPrefix(l.dir, "./examples/")
}

// quarry is what a hunt has found.
type quarry struct {
	Seed   uint64         `json:"seed"`
	Rule   string         `json:"rule"` // empty: nothing
	Text   string         `json:"text"`
	Others map[string]int `json:"others"` // rules that were broken on the way, and are not expected
}

// isFound builds the tests with the defect and lets them hunt it.
func (m *planted) isFound(t *testing.T, overlay string) {
	t.Helper()
	binary := filepath.Join(t.TempDir(), m.Name+".test")
	m.run(t, exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", binary, "."))
	out := m.run(t, exec.CommandContext(t.Context(), binary,
		"-test.run", "^TestHunt$", "-test.timeout", "0", "-hunt", m.Name, "-mutant-seeds", fmt.Sprint(*mutantSeeds), "-mutant-first", fmt.Sprint(*mutantFirst),
		"-save", *save))
	var found quarry
	_, said, ok := bytes.Cut(out, []byte(quarryMark))
	require.True(t, ok, "%s", out)
	require.NoError(t, json.NewDecoder(bytes.NewReader(said)).Decode(&found), "%s", out)
	require.NotEmpty(t, found.Rule, "not found in %d seeds by any of %q; other rules that were broken: %v", m.seeds, m.expect, found.Others)
	t.Logf("found by seed %d: %s (other rules broken before: %v)", found.Seed, found.Text, found.Others)

	if clean := m.world(t, found.Seed).Violation; clean != nil {
		require.NotContains(t, m.expect, clean.Rule, "seed %d breaks the rule without the defect, too: %s", found.Seed, clean)
	}
}

// namesTests checks that the tests exist that are to find the defect: without its turn
// the sample does not run them.
func (m *planted) namesTests(t *testing.T) {
	t.Helper()
	for _, below := range m.found {
		files, err := filepath.Glob(filepath.Join(moduleRoot, below.dir, "*_test.go"))
		require.NoError(t, err)
		for _, name := range below.tests {
			require.True(t, slices.ContainsFunc(files, func(file string) bool {
				source, err := os.ReadFile(file)
				return err == nil && bytes.Contains(source, []byte("func "+name+"("))
			}), "%s: Found: there is no %s in %s", m.Name, name, below.dir)
		}
	}
}

// isFoundBelow runs tests that find the defect without a simulation.
func (m *planted) isFoundBelow(t *testing.T, overlay string, tiers []lowerTier) {
	t.Helper()
	for _, below := range tiers {
		cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run", "^("+strings.Join(below.tests, "|")+")$", below.dir)
		cmd.Dir = moduleRoot
		out, _ := cmd.CombinedOutput() // it fails by each of them
		for _, name := range below.tests {
			require.Contains(t, string(out), "--- FAIL: "+name+" ", "%s: %s does not find the defect", m.Name, name)
		}
	}
}

// passesElsewhere runs the tests of the other packages with the defect, but for those that
// are known to find it. It takes one package at a time: they start servers, and other
// mutants are played meanwhile.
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
		assert.NoError(t, err, "%s is noticed by tests of %s, which the patch does not name:\n%s", m.Name, pkg, out)
	}
}

// concerned are the packages of elsewhere whose tests are built with a package that the
// overlay changes. Others cannot notice the defect.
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

// list asks go about packages and their tests.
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

// quarryMark begins the line in which TestHunt says what it has found.
const quarryMark = "\nquarry: "

// TestHunt is TestMutants in the binary with the defect.
func TestHunt(t *testing.T) {
	if *hunt == "" {
		t.Skip("no -hunt")
	}
	m := readMutant(t, filepath.Join("testdata", "mutants", *hunt+".patch"))
	found := quarry{Others: map[string]int{}}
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
	_, err = fmt.Fprintf(os.Stdout, "%s%s\n", quarryMark, line)
	require.NoError(t, err)
}

// moduleRoot is where the paths of a patch begin.
var moduleRoot = filepath.Join("..", "..")

// readMutant reads a patch, whose header says in which world the defect shows,
// and what rules may find it.
func readMutant(t *testing.T, path string) *planted {
	t.Helper()
	m, err := mutant.Read(path)
	require.NoError(t, err)
	p := &planted{Mutant: m, world: worlds["cluster"], seeds: *mutantSeeds, expect: m.Header["Expect"]}
	if name := m.Header["World"]; len(name) > 0 {
		p.world = worlds[name[0]]
	}
	require.NotNil(t, p.world, "%s names an unknown world", path)
	if name := m.Header["Plan"]; len(name) > 0 {
		readPlan(t, name[0])
		plan, fallback := stored(name[0]), p.world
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
		require.Greater(t, len(words), 1, "%s: Found: %s: want a package and its tests", path, found)
		p.found = append(p.found, lowerTier{words[0], words[1:]})
	}
	require.NotEmpty(t, p.expect, "%s does not say which rule it breaks", path)
	return p
}

// TestLocks lets a few seeds of the locks alone go by: without a defect no two
// leases are in force at once.
func TestLocks(t *testing.T) {
	for seed := range uint64(10) {
		require.Nil(t, simulateLocks(t, seed+1), "seed %d", seed+1)
	}
}

const (
	ruleTwoLeases = "two leases in force"
	ruleNoLease   = "nobody gets the lock"
)

// simulateLocks is a world of nothing but Lockers that compete for one lock,
// over a bad network that is cut again and again. Its oracle looks at every
// instant of true time, by each holder's own clock.
func simulateLocks(t *testing.T, seed uint64) (violation *hatest.Violation) {
	t.Helper()
	holders := map[string]func() bool{} // by host; whether its lease is in force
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
		trouble := rand.New(rand.NewPCG(seed, 1))
		spell := func(most time.Duration) bool {
			return w.RunUntil(time.Duration(1+trouble.Int64N(int64(most))), overlap)
		}
		w.Start()
		for range 12 {
			if spell(15 * time.Second) {
				return
			}
			host := w.Hosts()[trouble.IntN(3)]
			links := [][2]string{{host, "dcs"}, {"dcs", host}}[trouble.IntN(2):]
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

// compete is an agent that takes the lock as often as it can. Its margin is
// shorter than a request may take.
func compete(ctx context.Context, env hatest.Env, won func(*lock.Lease)) error {
	locker, err := lock.NewLocker(lock.LockerConfig{
		Store: env.Store, TTL: 10 * time.Second, RenewEvery: 3 * time.Second, Margin: 500 * time.Millisecond, Request: 3 * time.Second,
		Clock: env.Clock, Wall: env.Wall, Logger: env.Logger,
	})
	if err != nil {
		return fmt.Errorf("agent of %s: %w", env.Name, err)
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }() // at the end the world is gone
	for {
		lease, err := locker.Acquire(ctx, "/locks/one", []byte(env.Name))
		if err != nil {
			return fmt.Errorf("agent of %s: %w", env.Name, err)
		}
		won(lease)
		<-lease.Context().Done()
		_ = lease.Release(context.WithoutCancel(ctx)) // it expires
		if ctx.Err() != nil {
			return nil
		}
	}
}
