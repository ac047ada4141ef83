// Package healthy_test verifies the manual's definition of a healthy cluster. Each case applies one
// condition to a real cluster, reads the health a minute later, and kills the primary's host. An
// application then judges three rules:
//
//  1. If the cluster was reported as healthy, writes resume within the manual's bound. They also do
//     if a sound candidate and a sound standby for it were left.
//  2. If the application could connect and commit under the condition, pghad does not take that
//     away for longer than a failover.
//  3. Once the condition is removed or its runbook is followed, the cluster heals with every
//     acknowledged row.
//
// The table is in conditions_test.go. CONTRIBUTING.md describes the flags.
package healthy_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var (
	binaryFlag     = flag.String("pghad", "", "the pghad binary to test; by default it is built")
	binDirFlag     = flag.String("bindir", "", "the PostgreSQL binary directory; by default the newest installed version")
	layoutsFlag    = flag.String("layouts", servers+","+witness, "the layouts")
	conditionsFlag = flag.String("conditions", "reported,own", "the conditions, each as NAME, NAME/SCOPE, reported or own")
	scopesFlag     = flag.String("scopes", "primary,replica,all", "the scopes")
	seed           = flag.Uint64("seed", 0, "shuffle the cases with this seed")
	spend          = flag.Duration("spend", 0, "start no further case after this time")
	clusters       = flag.Int("clusters", 7, "the number of clusters that run at the same time")
	deadline       = flag.Duration("deadline", 90*time.Second, "the timeout for a condition to take effect, for a runbook, and for healing")
	enforceBound   = flag.Bool("bound", false, "limit an outage to the manual's bound instead of three times as much")
	logsFlag       = flag.String("logs", "", "the directory for the logs of failed cases; by default a new one in /tmp")
	allLogs        = flag.Bool("all-logs", false, "also save the logs of the cases that pass")
)

func outageLimit() time.Duration {
	if *enforceBound {
		return bound
	}
	return 3 * bound
}

func TestMain(m *testing.M) {
	if err := testbed.Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, err) // the tests skip or fail
	}
	orphans, err := reaper.Start(reaper.Config{})
	if err != nil {
		fmt.Fprintf(os.Stderr, "%v: detection of killed nodes may be delayed\n", err)
	}
	code := m.Run()
	if orphans != nil {
		orphans.Stop()
	}
	os.Exit(code)
}

func TestConditions(t *testing.T) {
	prove.Only(t, "healthy")
	testbed.StartNet(t) // skips the test if the host cannot simulate a network
	r := &runner{t: t, binary: *binaryFlag, binDir: *binDirFlag, setups: make(chan struct{}, 2), killTurn: time.Tick(2 * time.Second)}
	// The default is not under TMPDIR, which scripts/in-memory removes.
	r.logs = cmp.Or(*logsFlag, fmt.Sprintf("/tmp/pghad-healthy-logs-%d", os.Getpid()))
	if r.binDir == "" {
		r.binDir = testbed.NeedPostgres(t)
	}
	r.pending = selectCases(t, majorVersion(t, r.binDir))
	if r.binary == "" {
		var err error
		r.binary, err = testbed.Build(t.Context(), testbed.Dir(t), "pghad", "pghad-guard")
		require.NoError(t, err)
	}
	t.Logf("%d cases; the logs of failed cases go to %s", len(r.pending), r.logs)
	// Without a cleanup, servers would outlive an interrupted run.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r.began = time.Now()
	var workers sync.WaitGroup
	for range *clusters {
		workers.Go(func() {
			for tc, ok := r.next(ctx, ""); ok; tc, ok = r.next(ctx, "") {
				r.useCluster(ctx, tc)
			}
		})
	}
	workers.Wait()
	t.Log(r.summary())
}

func majorVersion(t *testing.T, binDir string) (major int) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), filepath.Join(binDir, "postgres"), "--version").Output()
	require.NoError(t, err)
	_, err = fmt.Sscanf(string(out), "postgres (PostgreSQL) %d", &major)
	require.NoError(t, err)
	return major
}

type testCase struct {
	condition

	scope  scope
	layout string
}

func (c testCase) id() string { return c.name + "/" + string(c.scope) }

func selectCases(t *testing.T, major int) (cases []testCase) {
	t.Helper()
	layouts, wanted, wantedScopes := strings.Split(*layoutsFlag, ","), strings.Split(*conditionsFlag, ","), strings.Split(*scopesFlag, ",")
	require.Subset(t, []string{servers, witness}, layouts)
	require.Subset(t, []string{string(onPrimary), string(onReplica), string(onAll)}, wantedScopes)
	var known []string
	for _, layout := range layouts {
		for _, c := range conditions() {
			for _, s := range c.scopes {
				tc := testCase{c, s, layout}
				names := []string{c.name, c.origin, tc.id()}
				known = append(known, names...)
				switch {
				case !slices.Contains(wantedScopes, string(s)):
				case !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(wanted, name) }):
				case major < c.since:
					t.Logf("skipped %s: it requires PostgreSQL %d", tc.id(), c.since)
				default:
					cases = append(cases, tc)
				}
			}
		}
	}
	require.Subset(t, known, wanted)
	require.NotEmpty(t, cases, "no case matches the flags")
	if *seed != 0 {
		rand.New(rand.NewPCG(*seed, 0)).Shuffle(len(cases), func(i, j int) { cases[i], cases[j] = cases[j], cases[i] })
	}
	return cases
}

// runner distributes cases among several clusters. They are idle except during setups and
// failovers, which it staggers.
type runner struct {
	t                    *testing.T
	binary, binDir, logs string
	began                time.Time
	setups               chan struct{} // a semaphore
	killTurn             <-chan time.Time

	mu      sync.Mutex // guards the following fields
	pending []testCase
	results []*result
}

// next takes the first pending case with the given layout, or with any if layout is empty.
func (r *runner) next(ctx context.Context, layout string) (testCase, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.pending, func(c testCase) bool { return layout == "" || c.layout == layout })
	if at < 0 || ctx.Err() != nil || *spend > 0 && time.Since(r.began) > *spend {
		return testCase{}, false
	}
	tc := r.pending[at]
	r.pending = slices.Delete(r.pending, at, at+1)
	return tc, true
}

// useCluster starts a cluster for a case, and runs further cases on it for as long as it heals.
func (r *runner) useCluster(ctx context.Context, tc testCase) {
	ctx, cancel := context.WithCancel(ctx)
	c := &cluster{layout: tc.layout, binDir: r.binDir}
	defer func() {
		cancel()
		if err := c.stop(ctx); err != nil {
			r.t.Errorf("could not stop a cluster: %v", err)
		}
	}()
	r.setups <- struct{}{}
	err := c.start(ctx, r.binary)
	<-r.setups
	if err != nil {
		r.report(ctx, c, &result{testCase: tc, err: fmt.Errorf("could not start a cluster: %w", err)})
		return
	}
	var earlier []string
	for ok := true; ok; tc, ok = r.next(ctx, c.layout) {
		res := &result{testCase: tc}
		one := &trial{cluster: c, result: res, killTurn: r.killTurn, healed: time.Now()}
		one.notef("earlier cases on this cluster: %v", earlier)
		res.err = errors.Join(one.run(ctx), ctx.Err())
		r.report(ctx, c, res)
		if res.err != nil || res.seen.healErr != nil {
			return
		}
		earlier = append(earlier, tc.id())
	}
}

func (r *runner) report(ctx context.Context, c *cluster, res *result) {
	r.mu.Lock()
	r.results = append(r.results, res)
	r.mu.Unlock()
	r.t.Logf("%.500s", strings.Join(strings.Fields(res.String()), " "))
	if res.failed() {
		r.t.Fail()
	}
	if res.verdict() != passed || *allLogs {
		dir := filepath.Join(r.logs, fmt.Sprintf("%s-%s-%s", res.name, res.scope, res.layout))
		if err := c.SaveLogs(ctx, dir, res.String()+"\n\n"+res.transcript); err != nil {
			r.t.Errorf("could not save the logs: %v", err)
		}
	}
}

func (r *runner) summary() string {
	count := map[string]int{}
	var lines []string
	for _, res := range r.results {
		count[res.verdict()]++
		if res.verdict() != passed {
			var rules []int
			for _, v := range res.seen.violations(bound) {
				rules = append(rules, v.rule)
			}
			lines = append(lines, fmt.Sprintf("%s: rules %v", res.title(), slices.Compact(rules)))
		}
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d cases in %s: %d ok, %d slow, %d failed, %d errors; %d not started\n%s", len(r.results), time.Since(r.began).Round(time.Second),
		count[passed], count[slow], count[violated], count[aborted], len(r.pending), strings.Join(lines, "\n"))
}

// The verdicts on a case.
const (
	passed   = "ok"
	slow     = "slow" // would fail with -bound
	violated = "FAILED"
	aborted  = "ERROR" // could not be carried out, or the condition had no effect
)

type result struct {
	testCase

	healthy    bool
	warnings   []string
	sound      bool // a sound candidate and a sound standby were left
	moved      bool // pghad changed the primary before the kill
	changed    bool // the symptom did not last, because pghad repaired or stopped the server
	seen       observation
	healing    time.Duration
	transcript string
	err        error
}

func (r *result) verdict() string {
	switch {
	case r.err != nil && !errors.Is(r.err, errRefused):
		return aborted
	case len(r.seen.violations(outageLimit())) > 0:
		return violated
	case len(r.seen.violations(bound)) > 0:
		return slow
	}
	return passed
}

func (r *result) failed() bool { return r.verdict() == violated || r.verdict() == aborted }

func (r *result) title() string {
	return fmt.Sprintf("%s %s (%s, %s)", r.verdict(), r.id(), r.origin, r.layout)
}

func (r *result) String() string {
	if r.err != nil {
		return r.title() + ": " + r.err.Error()
	}
	outage := func(p period) string {
		if len(p.commits) == 0 {
			return fmt.Sprintf(">%.0fs", p.length.Seconds())
		}
		return fmt.Sprintf("%.0fs", max(p.outage(), p.pause()).Seconds())
	}
	parts := []string{fmt.Sprintf("%s: healthy=%t %v sound=%t moved=%t, outage %s before and %s after the kill, healing %.0fs", r.title(),
		r.healthy, slices.Compact(slices.Clone(r.warnings)), r.sound, r.moved, outage(r.seen.before), outage(r.seen.after), r.healing.Seconds())}
	if r.changed {
		parts = append(parts, "the symptom did not last")
	}
	for _, v := range r.seen.violations(bound) {
		parts = append(parts, fmt.Sprintf("rule %d: %s", v.rule, v.text))
	}
	return strings.Join(parts, "; ")
}
