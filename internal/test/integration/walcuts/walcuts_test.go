// Package walcuts_test verifies that a failover works wherever the WAL ends. It stops the stream of
// each standby of a real cluster at a chosen byte, kills the primary's host or all hosts, and checks
// the failover, the rows and the rejoin. docs/testing.md describes the flags.
package walcuts_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var (
	binaryFlag    = flag.String("pghad", "", "the pghad binary to test; by default it is built")
	binDirFlag    = flag.String("bindir", "", "the PostgreSQL binary directory; by default the newest installed version")
	seed          = flag.Uint64("seed", 1, "the seed of the random choices")
	firstCut      = flag.Int("first", 0, "the number of the first random cut")
	cutCount      = flag.Int("cuts", 8, "the number of random cuts")
	spend         = flag.Duration("spend", 0, "start no further cut after this time")
	layoutsFlag   = flag.String("layouts", servers+","+witness, "the layouts of the random cuts")
	kindsFlag     = flag.String("kinds", "", "the kinds of the random cuts; by default all")
	scenariosFlag = flag.String("scenarios", "", "the scenarios to run; by default all")
	clusters      = flag.Int("clusters", 2, "the number of clusters that run at the same time")
	deadline      = flag.Duration("deadline", 2*time.Minute, "the timeout for a failover, and for a rejoin")
	enforceBound  = flag.Bool("bound", false, "fail if the loss of one host interrupts writes for longer than the manual allows")
	senderCuts    = flag.Bool("sender-cuts", false, "cut a witness's stream only where a WAL sender can end a message")
	logsFlag      = flag.String("logs", "", "the directory for the logs of failed cuts; by default a new one in /tmp")
)

// bound is the longest outage after the loss of one host that docs/failover.md allows.
const bound = 20 * time.Second

func TestMain(m *testing.M) {
	os.Exit(testbed.RunIsolated(m))
}

// TestScenarios repeats the cuts that have caused an outage or a loss.
func TestScenarios(t *testing.T) {
	prove.Only(t, "wal-cuts")
	plans := slices.Clone(scenarios)
	if *scenariosFlag != "" {
		plans = nil
		for name := range strings.SplitSeq(*scenariosFlag, ",") {
			at := slices.IndexFunc(scenarios, func(p plan) bool { return p.name == name })
			require.GreaterOrEqual(t, at, 0, "unknown scenario %q", name)
			plans = append(plans, scenarios[at])
		}
	}
	for i := range plans {
		plans[i].seed = *seed
	}
	runPlans(t, plans)
}

// TestRandomCuts cycles through the layouts and the kinds of cuts, and chooses all else at random.
func TestRandomCuts(t *testing.T) {
	prove.OnlyExhaustive(t)
	layouts := strings.Split(*layoutsFlag, ",")
	require.Subset(t, []string{servers, witness}, layouts)
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	if *kindsFlag != "" {
		selected := strings.Split(*kindsFlag, ",")
		require.Subset(t, names, selected)
		names = selected
	}
	var plans []plan
	for i := range *cutCount {
		plans = append(plans, randomPlan(*seed, *firstCut+i, layouts, names))
	}
	runPlans(t, plans)
}

// runner distributes plans among several clusters.
type runner struct {
	t              *testing.T
	binary, binDir string
	logs           string
	began          time.Time

	mu      sync.Mutex // guards the following fields
	pending []plan
	results []result
}

func runPlans(t *testing.T, plans []plan) {
	t.Helper()
	testbed.StartNet(t) // skips the test if the host cannot simulate a network
	r := &runner{t: t, binary: *binaryFlag, binDir: *binDirFlag, pending: plans}
	// The default is not under TMPDIR, which scripts/in-memory removes.
	r.logs = cmp.Or(*logsFlag, fmt.Sprintf("/tmp/pghad-cuts-logs-%d", os.Getpid()))
	if r.binDir == "" {
		r.binDir = testbed.NeedPostgres(t)
	}
	if r.binary == "" {
		var err error
		r.binary, err = testbed.Build(t.Context(), testbed.Dir(t), "pghad", "pghad-guard")
		require.NoError(t, err)
	}
	r.began = time.Now()
	var workers sync.WaitGroup
	for range *clusters {
		workers.Go(func() {
			for p, ok := r.next(""); ok; p, ok = r.next("") {
				r.useCluster(t.Context(), p)
			}
		})
	}
	workers.Wait()
	t.Logf("seed %d, %d cuts in %s\n%s", *seed, len(r.results), time.Since(r.began).Round(time.Second), summarize(r.results))
}

// next takes the first pending plan with the given layout, or with any if layout is empty.
func (r *runner) next(layout string) (plan, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.pending, func(p plan) bool { return layout == "" || p.layout == layout })
	if at < 0 || *spend > 0 && time.Since(r.began) > *spend {
		return plan{}, false
	}
	p := r.pending[at]
	r.pending = slices.Delete(r.pending, at, at+1)
	return p, true
}

// useCluster starts a cluster for a plan, and then runs further plans on it until one fails.
func (r *runner) useCluster(ctx context.Context, p plan) {
	c := &cluster{layout: p.layout, binDir: r.binDir}
	defer func() {
		if err := c.stop(ctx); err != nil {
			r.t.Errorf("could not stop a cluster: %v", err)
		}
	}()
	if err := c.start(ctx, r.binary); err != nil {
		r.report(ctx, c, result{plan: p, err: fmt.Errorf("could not start a cluster: %w", err)})
		return
	}
	for ok := true; ok; p, ok = r.next(c.layout) {
		k, _ := kindNamed(p.kind)
		one := &cut{cluster: c, plan: p, kind: k, random: rand.New(rand.NewPCG(p.seed, 0)), result: result{plan: p}}
		began := time.Now()
		err := one.run(ctx)
		if err == nil && *enforceBound && one.result.exceedsBound() {
			err = fmt.Errorf("the outage exceeds %s", bound)
		}
		one.result.err, one.result.elapsed = err, time.Since(began)
		r.report(ctx, c, one.result)
		if err != nil {
			return
		}
	}
}

// exceedsBound is false for a power failure, because the bound applies to the loss of one host.
func (r result) exceedsBound() bool { return !r.power && r.outage > bound }

func (r *runner) report(ctx context.Context, c *cluster, res result) {
	r.mu.Lock()
	r.results = append(r.results, res)
	r.mu.Unlock()
	text := fmt.Sprintf("%s; %.1f s in total", res.plan, res.elapsed.Seconds())
	if res.outage > 0 {
		text += fmt.Sprintf(", %.1f s without writes", res.outage.Seconds())
	}
	if res.rejoin > 0 {
		text += fmt.Sprintf(", %.1f s to rejoin", res.rejoin.Seconds())
	}
	text = strings.Join(append([]string{text}, res.cuts...), "\n")
	if res.err == nil {
		r.t.Log("ok " + text)
		return
	}
	text += "\n" + res.err.Error()
	dir := filepath.Join(r.logs, res.name)
	if err := c.SaveLogs(ctx, dir, text); err != nil {
		r.t.Errorf("could not save the logs: %v", err)
	}
	r.t.Errorf("FAILED %s\nthe logs are in %s", text, dir)
}

// summarize returns a table with a row for each kind and layout.
func summarize(results []result) string {
	var cells, text strings.Builder
	fmt.Fprintf(&cells, "kind\tlayout\tcuts\tequal\trecycled\toverflow\tpower\tfailed\tover %s\tmedian outage\tlongest\n", bound)
	row := func(kind, layout string, results []result) {
		fmt.Fprintf(&cells, "%s\t%s\t%d", kind, layout, len(results))
		for _, condition := range []func(result) bool{
			func(r result) bool { return r.equal },
			func(r result) bool { return r.recycled },
			func(r result) bool { return r.overflow },
			func(r result) bool { return r.power },
			func(r result) bool { return r.err != nil },
			result.exceedsBound,
		} {
			fmt.Fprintf(&cells, "\t%d", len(filter(results, condition)))
		}
		timed := filter(results, func(r result) bool { return !r.power && r.outage > 0 })
		slices.SortFunc(timed, func(a, b result) int { return cmp.Compare(a.outage, b.outage) })
		if n := len(timed); n > 0 {
			fmt.Fprintf(&cells, "\t%.1f s\t%.1f s\n", timed[n/2].outage.Seconds(), timed[n-1].outage.Seconds())
		} else {
			fmt.Fprint(&cells, "\t-\t-\n")
		}
	}
	for _, k := range kinds {
		for _, layout := range []string{servers, witness} {
			if some := filter(results, func(r result) bool { return r.kind == k.name && r.layout == layout }); len(some) > 0 {
				row(k.name, layout, some)
			}
		}
	}
	row("all", "", results)
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	_, _ = table.Write([]byte(cells.String())) // a strings.Builder does not fail
	_ = table.Flush()
	for _, r := range filter(results, func(r result) bool { return r.err != nil }) {
		reason, _, _ := strings.Cut(r.err.Error(), "\n")
		fmt.Fprintf(&text, "failed: %s: %.200s\n", r.plan, reason)
	}
	return text.String()
}

func filter(results []result, keep func(result) bool) []result {
	return slices.DeleteFunc(slices.Clone(results), func(r result) bool { return !keep(r) })
}
