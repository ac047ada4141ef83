package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	// The default numbers of runs of each scenario, for pghad and for the other systems.
	ownRuns  = 5
	peerRuns = 3
	// maxFailures is the number of failed runs after which a system's scenario is abandoned.
	maxFailures = 3

	// Each writer inserts one row per interval. The interval is longer when several clusters run
	// scenarios concurrently, because they share the host. Both intervals are too short to count as
	// downtime, even if all writers write at the same moment.
	everyAlone      = 10 * time.Millisecond
	everySideBySide = 60 * time.Millisecond
	// everyPinned is the interval at which each node is probed for a second writer.
	everyPinned = 250 * time.Millisecond
)

// bench holds the state of one invocation.
type bench struct {
	options

	dir   string
	began time.Time

	mu      sync.Mutex // guards the following fields
	results *results   // including those of earlier invocations
	part    *part      // this invocation
	stderr  io.Writer
}

// measure runs the selected scenarios, cleans up and publishes the results. It returns an error if
// a scenario has fewer runs than it should.
func measure(ctx context.Context, o options, stdout, stderr io.Writer) (err error) {
	b := &bench{options: o, stderr: stderr}
	if b.results, err = earlierResults(o.out); err != nil {
		return err
	}
	if earlier := b.results.largeSize(); o.size != 0 && earlier != 0 && earlier != o.size {
		return fmt.Errorf("%s has results for -size %d, which cannot be combined with -size %d; choose another -out", o.out, earlier, o.size)
	}
	// Reap orphaned processes immediately, because PostgreSQL treats the lock file of a zombie
	// postmaster as still in use.
	reaping, err := reaper.Start(reaper.Config{})
	if err != nil {
		return err
	}
	defer reaping.Stop()
	if b.dir, err = testbed.MakeDir("pghad-bench-"); err != nil {
		return err
	}
	sweeper, err := testbed.StartSweeper("", "-sweep", b.dir)
	if err != nil {
		return errors.Join(err, os.RemoveAll(b.dir))
	}
	defer func() { err = errors.Join(err, testbed.RemoveAll(b.dir), sweeper.Stop()) }()
	source := "unknown (given with -pghad)"
	if b.program == "" {
		source = commit(ctx)
		if b.program, err = testbed.Build(ctx, b.dir, "pghad", "pghad-guard"); err != nil {
			return err
		}
	}
	b.began = time.Now()
	b.part = &part{
		Section: o.section, Size: o.size, Began: b.began.UTC(), Command: o.command, Commit: source, Machine: describeMachine(), Versions: versions(ctx, o.patroni),
	}
	allBefore, ownBefore, err := busy()
	if err != nil {
		return err
	}
	err = b.measureAll(ctx)
	// All child processes have been reaped by now, so their time does not count as unrelated.
	if all, own, unread := busy(); unread == nil {
		b.part.Others = new(max(0, float64(all-allBefore-own+ownBefore)/float64(time.Since(b.began)*time.Duration(runtime.NumCPU()))))
	}
	if len(b.part.Runs) > 0 {
		err = errors.Join(err, publish(b.results, o.out, stdout))
	}
	return errors.Join(err, context.Cause(ctx), b.checkComplete())
}

// selected returns the chosen contenders, each with only the chosen scenarios.
func (b *bench) selected() []contender {
	var all []contender
	for _, c := range contenders(b.section) {
		c.scenarios = slices.DeleteFunc(slices.Clone(c.scenarios), func(s scenario) bool {
			return !slices.Contains(b.scenarios, s.name) || s.name == idleScenario && b.rest == 0
		})
		if slices.Contains(b.systems, c.name) {
			all = append(all, c)
		}
	}
	return all
}

// measureAll runs one cluster at a time, except that the systems other than pghad share the host
// for their long scenarios.
func (b *bench) measureAll(ctx context.Context) error {
	var errs []error
	var shared []contender
	for _, c := range b.selected() {
		if missing := c.missing(b.patroni); missing != "" {
			b.logf("SKIPPING %s: %s is not installed; run scripts/install-deps bench", c.name, missing)
			continue
		}
		if c.product != ours && b.section == sectionWorst {
			for some := range slices.Chunk(c.scenarios, max(1, (len(c.scenarios)+worstLanes-1)/worstLanes)) {
				c.scenarios = some
				shared = append(shared, c)
			}
			continue
		}
		if c.product != ours {
			long := c
			long.scenarios = slices.DeleteFunc(slices.Clone(c.scenarios), func(s scenario) bool { return !s.long })
			c.scenarios = slices.DeleteFunc(c.scenarios, func(s scenario) bool { return s.long })
			shared = append(shared, long)
		}
		errs = append(errs, b.measureContender(ctx, c, everyAlone))
	}
	lanes := make([]error, len(shared))
	var running sync.WaitGroup
	for i, c := range shared {
		running.Go(func() { lanes[i] = b.measureContender(ctx, c, everySideBySide) })
	}
	running.Wait()
	return errors.Join(append(errs, lanes...)...)
}

func (b *bench) newCluster(c contender) *cluster {
	return &cluster{contender: c, pghad: b.program, patroni: b.patroni, size: b.size, mode: quorum.ModeQuorum, parent: b.dir, logs: b.logs, untidy: b.section == sectionWorst}
}

// measureContender runs a contender's scenarios in turn until each has enough runs. A cluster is
// recreated after a failed run.
func (b *bench) measureContender(ctx context.Context, one contender, every time.Duration) (err error) {
	c := b.newCluster(one)
	defer func() { err = errors.Join(err, c.stop()) }()
	failures := map[string]int{}
	for again := true; again; {
		again = false
		for _, s := range c.scenarios {
			for b.missingRuns(one, s) > 0 && failures[s.name] < maxFailures && (b.limit == 0 || time.Since(b.began) < b.limit) {
				result := b.runOnce(ctx, c, s, every)
				if ctx.Err() != nil {
					return nil // the caller reports the interruption
				}
				if err := b.record(result); err != nil {
					return err
				}
				if result.Error != "" {
					failures[s.name]++
				}
				if result.Error != "" || result.Stuck != "" {
					if err := b.discard(c); err != nil {
						return err
					}
				}
				if again = true; !s.first {
					break
				}
			}
		}
	}
	return nil
}

// discard stops a cluster after a failed run, and keeps its logs even without -logs.
func (b *bench) discard(c *cluster) error {
	c.logs = cmp.Or(c.logs, b.dir+"-logs")
	b.logf("keeping the logs of %s in %s", c.name, c.logs)
	return c.stop()
}

// runOnce runs a scenario, and first starts the cluster if necessary.
func (b *bench) runOnce(ctx context.Context, c *cluster, s scenario, every time.Duration) measured {
	result := measured{System: c.name, Scenario: s.name}
	err := c.prepareFor(s)
	if err == nil && c.system == nil {
		if err = c.start(ctx); err == nil {
			b.logf("%s is healthy", c.name)
		}
		if err == nil && c.size > 0 {
			if err = c.fill(ctx); err == nil {
				b.logf("%s has a table of %d MiB", c.name, c.size)
			}
		}
	}
	timeout := c.size.timeout() + b.rest
	switch b.section {
	case sectionCache:
		timeout = largeTimeout
	case sectionWorst:
		timeout += 2 * patience
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("scenario timed out after %s", timeout))
	defer cancel()
	result.At = time.Since(b.began)
	switch {
	case err != nil:
	case s.measure != nil:
		err = s.measure(c, ctx, b, &result)
	default:
		err = (&play{cluster: c, result: &result}).perform(ctx, s, every)
	}
	if err != nil {
		result.Error = err.Error()
	}
	return result
}

// record adds a run to the results and saves them, so that they survive an interruption.
func (b *bench) record(run measured) error {
	b.logf("%-24s %-18s %s", run.System, run.Scenario, run)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.part.Took = time.Since(b.began).Truncate(time.Second)
	b.results.add(b.part, run, b.resume)
	return publish(b.results, b.out, io.Discard)
}

// missingRuns returns the number of successful runs that a scenario still needs.
func (b *bench) missingRuns(c contender, s scenario) int {
	wanted := peerRuns
	if c.product == ours && b.section != sectionLarge {
		wanted = ownRuns
	}
	if c.product != ours && b.section == sectionWorst {
		return 1 - b.runsOf(c, s)
	}
	if wanted = cmp.Or(b.repeats, wanted); s.long {
		wanted = cmp.Or(b.waits, wanted)
	}
	return wanted - b.runsOf(c, s)
}

// runsOf returns the number of successful runs that count toward a scenario.
func (b *bench) runsOf(c contender, s scenario) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	counted := b.results
	if !b.resume {
		counted = &results{Parts: []*part{b.part}}
	}
	return len(counted.runs(b.section, c.name, s.name))
}

// checkComplete returns an error that lists the scenarios with too few runs, if there are any.
func (b *bench) checkComplete() error {
	var short []string
	for _, c := range b.selected() {
		for _, s := range c.scenarios {
			if n := b.missingRuns(c, s); n > 0 {
				short = append(short, fmt.Sprintf("%s %s (%d)", c.name, s.name, n))
			}
		}
	}
	if len(short) == 0 {
		return nil
	}
	return fmt.Errorf("runs are missing: %s; repeat the command with -resume to add them", strings.Join(short, ", "))
}

// logf prints a progress line.
func (b *bench) logf(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, _ = fmt.Fprintf(b.stderr, "%7.1fs  %s\n", time.Since(b.began).Seconds(), fmt.Sprintf(format, args...)) // there is nowhere to report the error
}
