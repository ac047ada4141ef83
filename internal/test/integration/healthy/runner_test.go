package healthy_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// job is a case of either table.
type job interface {
	id() string
	needs() setup
	run(ctx context.Context, t *trial) outcome
	// abort returns the outcome of a case that could not be started.
	abort(err error) outcome
}

// outcome is the result of a job.
type outcome interface {
	fmt.Stringer
	title() string
	verdict() string
	violations() []violation
	// healed reports whether the cluster can be used for another case.
	healed() bool
}

// runner distributes cases among several clusters, which are idle most of the time.
type runner struct {
	t                    *testing.T
	binary, binDir, logs string
	began                time.Time
	setups               chan struct{} // a semaphore

	mu      sync.Mutex // guards the following fields
	pending []job
	results []outcome
}

func newRunner(t *testing.T) *runner {
	t.Helper()
	testbed.StartNet(t) // skips the test if the host cannot simulate a network
	r := &runner{t: t, binary: *binaryFlag, binDir: *binDirFlag, setups: make(chan struct{}, 2)}
	// The default is not under TMPDIR, which scripts/in-memory removes.
	r.logs = cmp.Or(*logsFlag, fmt.Sprintf("/tmp/pghad-healthy-logs-%d", os.Getpid()))
	if r.binDir == "" {
		r.binDir = testbed.NeedPostgres(t)
	}
	return r
}

func (r *runner) run(cases []job) {
	t := r.t
	require.NotEmpty(t, cases, "no case matches the flags")
	if *seed != 0 {
		rand.New(rand.NewPCG(*seed, 0)).Shuffle(len(cases), reflect.Swapper(cases))
	}
	r.pending = cases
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
			for tc, ok := r.next(ctx, nil); ok; tc, ok = r.next(ctx, nil) {
				r.useCluster(ctx, tc)
			}
		})
	}
	workers.Wait()
	t.Log(r.summary())
}

// next takes the first pending case that can run on the given cluster, or any case if c is nil.
func (r *runner) next(ctx context.Context, c *cluster) (job, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.pending, func(tc job) bool { return c == nil || tc.needs() == c.setup })
	timeIsUp := *spend > 0 && time.Since(r.began) > *spend
	if at < 0 || ctx.Err() != nil || timeIsUp {
		return nil, false
	}
	tc := r.pending[at]
	r.pending = slices.Delete(r.pending, at, at+1)
	return tc, true
}

// useCluster starts a cluster for a case, and runs further cases on it for as long as it heals.
func (r *runner) useCluster(ctx context.Context, tc job) {
	ctx, cancel := context.WithCancel(ctx)
	c := &cluster{setup: tc.needs(), binDir: r.binDir}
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
		r.report(ctx, &trial{cluster: c}, tc, tc.abort(fmt.Errorf("could not start a cluster: %w", err)))
		return
	}
	var earlier []string
	for ok := true; ok; tc, ok = r.next(ctx, c) {
		one := &trial{cluster: c, healed: time.Now()}
		one.notef("earlier cases on this cluster: %v", earlier)
		res := tc.run(ctx, one)
		r.report(ctx, one, tc, res)
		if !res.healed() {
			return
		}
		earlier = append(earlier, tc.id())
	}
}

func (r *runner) report(ctx context.Context, t *trial, tc job, res outcome) {
	r.mu.Lock()
	r.results = append(r.results, res)
	r.mu.Unlock()
	r.t.Logf("%.500s", strings.Join(strings.Fields(res.String()), " "))
	if res.verdict() == violated || res.verdict() == aborted {
		r.t.Fail()
	}
	if res.verdict() != passed || *allLogs {
		dir := filepath.Join(r.logs, strings.ReplaceAll(tc.id(), "/", "-")+"-"+t.layout)
		if err := t.SaveLogs(ctx, dir, res.String()+"\n\n"+t.transcript); err != nil {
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
			lines = append(lines, fmt.Sprintf("%s: rules %v", res.title(), rulesOf(res.violations())))
		}
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d cases in %s: %d ok, %d slow, %d failed, %d errors; %d not started\n%s", len(r.results), time.Since(r.began).Round(time.Second),
		count[passed], count[slow], count[violated], count[aborted], len(r.pending), strings.Join(lines, "\n"))
}

// rulesOf returns the numbers of the violated rules in ascending order.
func rulesOf(violations []violation) (rules []int) {
	for _, v := range violations {
		rules = append(rules, v.rule)
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}
