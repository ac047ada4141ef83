package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// Each writer inserts one row per interval. The interval is longer when several clusters run
	// scenarios concurrently, because they share the host. Both intervals are too short to count as
	// downtime, even if all writers write at the same moment.
	everyAlone      = 10 * time.Millisecond
	everySideBySide = 60 * time.Millisecond
	// floorRounds is the number of rounds for the baseline, which has no timeouts to wait for.
	floorRounds = 3
	// everyPinned is the interval at which each node is probed for a second writer.
	everyPinned = 250 * time.Millisecond
	// warmUp is the delay before the idle measurement starts.
	warmUp = 10 * time.Second
)

// bench holds the state of one benchmark run.
type bench struct {
	options

	dir       string
	began     time.Time
	clusters  []*cluster
	routeRuns []routeRun
	deadline  time.Duration // time after which the current group starts no new scenario; 0 for no limit

	mu      sync.Mutex // guards results and stderr
	results results
	stderr  io.Writer
}

// measure starts the clusters, runs all scenarios, and cleans up.
func measure(ctx context.Context, o options, stderr io.Writer) (_ *results, err error) {
	b := &bench{options: o, began: time.Now(), stderr: stderr}
	// Reap orphaned processes immediately, because PostgreSQL treats the lock file of a zombie
	// postmaster as still in use.
	reaping, err := reaper.Start(reaper.Config{})
	if err != nil {
		return nil, err
	}
	defer reaping.Stop()
	if b.dir, err = testbed.MakeDir("pghad-bench-"); err != nil {
		return nil, err
	}
	sweeper, err := testbed.StartSweeper("", "-sweep", b.dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(b.dir))
	}
	all, own, err := busy()
	defer func() {
		err = errors.Join(err, b.stop(), testbed.RemoveAll(b.dir), sweeper.Stop(), b.countOthers(all, own))
	}()
	if err != nil {
		return nil, err
	}
	if b.program == "" {
		if b.program, err = testbed.Build(ctx, b.dir, "pghad", "pghad-guard"); err != nil {
			return nil, err
		}
	}
	b.results = results{
		Began: b.began.UTC(), Command: o.command,
		Machine: describeMachine(), Versions: versions(ctx, o.patroni),
	}
	if o.routes {
		err := b.measureRoutes(ctx)
		b.results.Routes = &routeResults{Began: b.results.Began, Command: o.command, Machine: b.results.Machine, Versions: b.results.Versions, Runs: b.routeRuns}
		return &b.results, err
	}
	if o.witness {
		return &b.results, b.measureWitness(ctx)
	}
	groups := b.groups()
	for i, group := range groups {
		b.deadline = o.limit * time.Duration(i+1) / time.Duration(len(groups))
		if err := b.measureGroup(ctx, group); err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}
	b.results.Took = time.Since(b.began).Truncate(time.Second)
	return &b.results, nil
}

// groups splits the selected systems into the groups that are compared with each other. The groups
// run one after the other, because even idle clusters use resources.
func (b *bench) groups() [][]contender {
	var slow, fast []contender
	for _, c := range contenders() {
		switch {
		case !slices.Contains(b.systems, c.name):
		case c.profile == profileDefault:
			slow = append(slow, c)
		default:
			fast = append(fast, c)
		}
	}
	return slices.DeleteFunc([][]contender{slow, fast}, func(group []contender) bool { return len(group) == 0 })
}

// measureGroup runs all scenarios against a group of systems.
func (b *bench) measureGroup(ctx context.Context, group []contender) error {
	if err := b.start(ctx, group); err != nil {
		return err
	}
	if err := b.measureIdle(ctx); err != nil {
		return err
	}
	chosen := slices.DeleteFunc(scenarios(), func(s scenario) bool { return !slices.Contains(b.scenarios, s.name) })
	by := map[turns][]scenario{}
	for _, s := range chosen {
		by[s.turns] = append(by[s.turns], s)
	}
	b.playAlone(ctx, by[alone], b.repeats)
	b.playAlone(ctx, by[aloneLong], b.waits)
	b.playSideBySide(ctx, by[sideBySide])
	err := b.stop()
	b.clusters = nil
	return err
}

// countOthers records the share of CPU time that unrelated processes used during the run. All child
// processes must have been reaped, or their time is counted as unrelated.
func (b *bench) countOthers(allBefore, ownBefore time.Duration) error {
	all, own, err := busy()
	whole := time.Since(b.began) * time.Duration(runtime.NumCPU())
	b.results.Others = max(0, float64(all-allBefore-own+ownBefore)/float64(whole))
	if b.results.Routes != nil {
		b.results.Routes.Others = b.results.Others
	}
	if b.results.Witness != nil {
		b.results.Witness.Others = b.results.Others
	}
	return err
}

// logf prints a progress line.
func (b *bench) logf(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, _ = fmt.Fprintf(b.stderr, "%7.1fs  %s\n", time.Since(b.began).Seconds(), fmt.Sprintf(format, args...)) // there is nowhere to report the error
}

// start starts the clusters of a group, skipping the systems that are not installed.
func (b *bench) start(ctx context.Context, group []contender) error {
	var starts sync.WaitGroup
	recovery := make(chan struct{}, 1)
	for _, c := range group {
		if missing := c.missing(b.patroni); missing != "" {
			b.logf("SKIPPING %s: %s is not installed; run scripts/install-deps bench", c.name, missing)
			b.results.Missing = append(b.results.Missing, c.name)
			continue
		}
		started := &cluster{contender: c, place: place{pghad: b.program, patroni: b.patroni}, parent: b.dir, logs: b.logs, began: b.began, recovery: recovery}
		b.clusters = append(b.clusters, started)
		b.results.Systems = append(b.results.Systems, entry{Name: c.name, Product: c.product, Profile: c.profile, About: c.about, Beyond: c.beyond})
	}
	for _, c := range b.clusters {
		starts.Go(func() { b.startCluster(ctx, c) })
	}
	starts.Wait()
	return context.Cause(ctx)
}

// startCluster starts a cluster. If that fails, it is retried before the cluster's next scenario.
func (b *bench) startCluster(ctx context.Context, c *cluster) {
	err := c.start(ctx)
	if err == nil {
		b.logf("%s is healthy", c.name)
		return
	}
	b.logf("%v", err)
	if err := c.stop(); err != nil {
		b.logf("%s: %v", c.name, err)
	}
}

func (b *bench) stop() error {
	errs := make([]error, len(b.clusters))
	var stops sync.WaitGroup
	for i, c := range b.clusters {
		stops.Go(func() { errs[i] = c.stop() })
	}
	stops.Wait()
	return errors.Join(errs...)
}

// measureIdle measures the idle resource usage of all clusters at the same time, before any fault
// is injected.
func (b *bench) measureIdle(ctx context.Context) error {
	if b.rest == 0 {
		return nil
	}
	b.logf("measuring idle usage for %s", warmUp+b.rest)
	if err := timectx.Pause(ctx, warmUp); err != nil {
		return err
	}
	costs, errs := make([]cost, len(b.clusters)), make([]error, len(b.clusters))
	var probes sync.WaitGroup
	for i, c := range b.clusters {
		if !c.agentless && c.system != nil {
			probes.Go(func() { costs[i], errs[i] = c.measureIdle(ctx, b.rest) })
		}
	}
	probes.Wait()
	for i, err := range errs {
		if err != nil { // continue with the rest of the benchmark
			costs[i] = cost{}
			b.logf("%-24s could not measure idle usage: %v", b.clusters[i].name, err)
		}
	}
	b.results.Rest = append(b.results.Rest, slices.DeleteFunc(costs, func(c cost) bool { return c.System == "" })...)
	return context.Cause(ctx)
}

// playAlone runs each scenario on one cluster at a time. The order is random, so that changes in
// the host's load affect all systems equally.
func (b *bench) playAlone(ctx context.Context, chosen []scenario, times int) {
	for range times {
		for _, s := range chosen {
			for _, at := range rand.Perm(len(b.clusters)) { //nolint:gosec // not used for security
				b.play(ctx, b.clusters[at], s, everyAlone)
			}
		}
	}
}

// playSideBySide runs the scenarios on all clusters concurrently, each in a random order, until the
// slowest cluster has completed the required rounds. The faster clusters keep running, so that no
// cluster has the host to itself.
func (b *bench) playSideBySide(ctx context.Context, chosen []scenario) {
	if len(chosen) == 0 {
		return
	}
	var lanes sync.WaitGroup
	var busy atomic.Int64
	busy.Add(int64(len(b.clusters)))
	for _, c := range b.clusters {
		lanes.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				if round == b.waits {
					busy.Add(-1)
				}
				if c.agentless && round >= max(b.waits, floorRounds) {
					return // its re-clones would overload the host
				}
				for _, at := range rand.Perm(len(chosen)) { //nolint:gosec // not used for security
					if b.over() || round >= b.waits && busy.Load() == 0 {
						return
					}
					b.play(ctx, c, chosen[at], everySideBySide)
				}
			}
		})
	}
	lanes.Wait()
}

// over reports whether the current group has used up its time.
func (b *bench) over() bool { return b.deadline > 0 && time.Since(b.began) > b.deadline }

// play runs a scenario once and records the result. A cluster that does not recover is recreated
// before its next scenario.
func (b *bench) play(ctx context.Context, c *cluster, s scenario, every time.Duration) {
	if ctx.Err() != nil || b.over() || s.agents && c.agentless || s.cuts && !testbed.Isolated() {
		return
	}
	if c.system == nil {
		b.startCluster(ctx, c)
	}
	if c.system == nil {
		return
	}
	result := c.play(ctx, s, every)
	if ctx.Err() != nil {
		return
	}
	b.logf("%-24s %-16s %s", c.name, s.name, result)
	b.mu.Lock()
	b.results.Runs = append(b.results.Runs, result)
	b.mu.Unlock()
	if result.Error != "" || result.Stuck != "" {
		if err := c.stop(); err != nil {
			b.logf("%s: %v", c.name, err)
		}
	}
}
