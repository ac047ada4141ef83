package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// runPrefix is the name prefix of a run's temporary directory.
const runPrefix = "pghad-chaos-"

const (
	// setUpTime limits the startup of the cluster on a busy host.
	setUpTime = 4 * time.Minute
	// calm is how long the clients continue without faults at the end.
	calm = 5 * time.Second
	// judgeTime limits the final verification.
	judgeTime = 3 * time.Minute
)

// runner holds the state of one run.
type runner struct {
	o        options
	plan     hatest.Plan
	leftOut  map[string]string // unsupported fault families, with the reason
	dir      string            // temporary directory for all processes
	began    time.Time
	reaper   *reaper.Reaper
	sweeper  *testbed.Sweeper
	network  *network // nil on loopback
	env      *environment
	clients  *clients
	walLoad  workload.WALLoad
	observer *observer
	twin     *testbed.PostgresServer

	start      time.Duration // ledger time at which the plan started
	injections []*injection
	repaired   time.Duration // ledger time of the last repair
	recovered  time.Duration // time from the last repair to recovery; negative if it did not recover
	walLoss    error         // names the acknowledged transactions of the WAL load that are missing

	mu         sync.Mutex // guards transcript
	transcript io.Writer
}

// run performs a complete run and removes all files except the output directory. The error reports
// failures of the test harness, whereas the result reports the guarantees that the cluster
// violated.
func run(ctx context.Context, o options, output io.Writer) (result, error) {
	if err := makeOutputDir(o.out); err != nil {
		return result{}, err
	}
	log, err := os.Create(filepath.Join(o.out, "transcript.log"))
	if err != nil {
		return result{}, fmt.Errorf("write the transcript: %w", err)
	}
	defer log.Close() //nolint:errcheck // best effort
	r := &runner{o: o, began: time.Now(), transcript: io.MultiWriter(output, log), recovered: -time.Second}
	ctx, cancel := context.WithTimeoutCause(ctx, setUpTime+o.duration+missedTime+recoveryTimeout+judgeTime, errors.New("the run timed out"))
	defer cancel()
	err = r.setUp(ctx)
	if err == nil {
		err = r.play(ctx)
	}
	var found result
	if err == nil {
		found, err = r.judge(ctx)
	}
	if err == nil {
		err = found.write(o.out) // write it first, in case cleanup fails
	}
	if err != nil && r.env != nil {
		r.logf("%v", err)
	}
	return found, errors.Join(err, r.keepLogs(), r.tearDown())
}

// makeOutputDir creates the output directory and verifies that it is empty.
func makeOutputDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // not secret
		return fmt.Errorf("could not create the output directory: %w", err)
	}
	there, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("could not read the output directory: %w", err)
	}
	if len(there) > 0 {
		return fmt.Errorf("output directory %s is not empty", dir)
	}
	return nil
}

// logf writes a progress line to the transcript.
func (r *runner) logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := time.Since(r.began)
	if r.start > 0 {
		at = r.clients.Ledger.Now() - r.start
	}
	_, _ = fmt.Fprintf(r.transcript, "%7.2fs  %s\n", at.Seconds(), fmt.Sprintf(format, args...)) // nowhere to report the error
}

// setUp starts the store and the nodes, waits until the cluster is healthy, and starts the clients.
func (r *runner) setUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, setUpTime, errors.New("timed out waiting for a healthy cluster"))
	defer cancel()
	var err error
	if r.reaper, err = reaper.Start(reaper.Config{}); err != nil {
		r.logf("%v: detection of killed nodes may be delayed", err)
	}
	if r.dir, err = testbed.MakeDir(runPrefix); err != nil {
		return err
	}
	if r.sweeper, err = testbed.StartSweeper("", sweepWord, r.dir); err != nil {
		return err
	}
	program, err := testbed.Build(ctx, r.dir, "pghad", "pghad-guard")
	if err != nil {
		return err
	}
	if err := r.makeEnvironment(ctx, program); err != nil {
		return err
	}
	if err := r.makePlan(); err != nil {
		return err
	}
	if err := r.env.cluster.Start(); err != nil {
		return err
	}
	r.logf("started %d nodes and %s", r.o.nodes, r.o.store)
	if _, err := r.env.cluster.Launch(ctx, r.o.mode); err != nil {
		return err
	}
	if err := r.createWALTables(ctx); err != nil {
		return err
	}
	opened := &clients{}
	if err := opened.OpenLedger(filepath.Join(r.dir, "ledger.jsonl")); err != nil {
		return err
	}
	r.clients = opened
	return r.clients.start(ctx, r.target(), r.env.cluster, r.plan)
}

// target returns the connection settings for clients. It uses longer timeouts than the defaults,
// because all clients reconnect to a restarted server at once, and on a busy host all of them would
// time out.
func (r *runner) target() workload.Target {
	target := r.env.cluster.Target()
	target.ConnectTimeout, target.StatementTimeout, target.PollEvery = time.Second, 2*time.Second, 100*time.Millisecond
	return target
}

// makeEnvironment starts the store and prepares the nodes.
func (r *runner) makeEnvironment(ctx context.Context, program string) error {
	f := &environment{
		logf: r.logf, timing: r.timing().TTL, mode: r.o.mode, held: map[string]int{}, destroyed: map[quorum.Member]bool{},
	}
	r.env = f
	var net *testbed.Net // nil on loopback
	var err error
	if r.network, err = newNetwork(ctx); err != nil {
		return err
	}
	if r.network != nil {
		net, f.links = r.network.Net, r.network
	}
	f.store, err = testbed.NewStore(testbed.StoreConfig{Kind: r.o.store, Servers: r.o.members, Dir: filepath.Join(r.dir, "store"), Net: net})
	if err != nil {
		return err
	}
	if r.network != nil {
		r.network.store = f.store.Hosts
		if r.o.store == storeEmbedded {
			r.network.store, r.network.ports = names(r.o.nodes), testbed.StoreTraffic()
		}
	}
	if err := f.store.Start(ctx); err != nil {
		return err
	}
	f.cluster, err = testbed.NewCluster(testbed.ClusterConfig{
		Binary: program, Dir: r.dir, Names: names(r.o.nodes), Store: f.store, Net: net, Mode: string(r.o.mode),
		Timing: r.timing(), Env: []string{"PGHAD_INITDB_ARGUMENTS=" + segmentArgument, "PGHAD_POSTGRES_PROTECT_COMMITS=true"},
		Parameters: map[string]string{
			"shared_buffers": "32MB", "max_wal_size": "96MB", "min_wal_size": "32MB", "wal_keep_size": "32MB", "max_prepared_transactions": "10",
		},
	})
	if err != nil {
		return err
	}
	if testbed.Isolated() { // mounts are then private to this process
		f.disks = map[string]string{}
		for _, name := range f.cluster.Names() {
			if f.disks[name], err = mountDisk(f.cluster, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// names returns the node names that plans use: a, b, c and so on.
func names(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = string(rune('a' + i))
	}
	return all
}

// makePlan generates a plan unless one was given, and logs the parts that cannot be run.
func (r *runner) makePlan() error {
	r.leftOut = map[string]string{}
	asked := families()
	if len(r.o.faults) > 0 {
		asked = r.o.faults
	}
	var can []string
	for _, family := range asked {
		if why := r.env.lacks(faults[family].needs); why != "" {
			r.leftOut[family] = why
			continue
		}
		can = append(can, family)
	}
	if r.o.plan != nil {
		r.plan = *r.o.plan
		clear(r.leftOut)
		for _, line := range onlySimulated(r.plan) {
			r.logf("ignoring simulator-only setting: %s", line)
		}
	} else {
		r.plan = newPlan(r.o, can)
	}
	for family, why := range r.leftOut {
		r.logf("skipping %s: %s", family, why)
	}
	if err := os.WriteFile(filepath.Join(r.o.out, "plan"), []byte(r.plan.String()), 0o644); err != nil { //nolint:gosec // not secret
		return fmt.Errorf("write the plan: %w", err)
	}
	return nil
}

// onlySimulated returns the lines of a plan that have no effect on real processes.
func onlySimulated(p hatest.Plan) []string {
	done := p
	done.Rates, done.Core, done.Leaves, done.NoFailover, done.Interval, done.First = nil, nil, "", nil, 0, nil
	done.Own, done.Next, done.Relaxed, done.Careless, done.Budget, done.Expect = nil, ha.Timing{}, nil, 0, false, nil
	supported := strings.Split(done.String(), "\n")
	return slices.DeleteFunc(strings.Split(p.String(), "\n"), func(line string) bool { return slices.Contains(supported, line) })
}

// play runs the plan, repairs all faults, and waits for the cluster to recover.
func (r *runner) play(ctx context.Context) error {
	now := r.clients.Ledger.Now
	looker, err := workload.NewLooker(r.target())
	if err != nil {
		return err
	}
	defer looker.Close()
	r.observer = &observer{env: r.env, looker: looker, now: now, nodes: map[string][]span{}}
	watching, stopObserving := context.WithCancel(ctx)
	var observing sync.WaitGroup
	observing.Go(func() { r.observer.watch(watching) })
	defer func() {
		stopObserving()
		observing.Wait()
	}()
	if r.o.sabotage == sabotageTwoWriters {
		if r.twin, err = r.env.cluster.PlantWriter(ctx, r.env.primary(ctx), r.clients.Pinned, r.clients.LedgerPath); err != nil {
			return err
		}
		r.logf("sabotage: started a writable copy of the primary")
	}
	r.start = now()
	r.logf("%s; %d faults in %s", r.clients.Ledger.Counts(), len(r.plan.Incidents), r.plan.Length)
	observing.Go(func() { r.env.reclonePreserved(watching) })
	managed, leave := context.WithCancel(ctx)
	var manager sync.WaitGroup
	manager.Go(func() { r.env.supervise(managed) })
	manager.Go(func() { r.writeWAL(managed) })
	r.injectAll(ctx)
	r.injectMissed(ctx)
	leave()
	manager.Wait()
	if ctx.Err() != nil {
		return fmt.Errorf("the run was interrupted: %w", context.Cause(ctx))
	}
	left := r.repair(ctx)
	r.repaired = now()
	if left != nil {
		r.logf("could not repair all faults: %v", left)
	} else {
		r.logf("all faults repaired; %s", r.clients.Ledger.Counts())
	}
	if err := r.recover(ctx); err != nil {
		return err
	}
	pause(ctx, calm)
	return nil
}

// repair reverts all faults. It returns an error if some remain, but the run must still continue to
// its verdict.
func (r *runner) repair(ctx context.Context) error {
	for tried := time.Now(); ; pause(ctx, time.Second) {
		err := r.env.repairAll(ctx)
		if err == nil || ctx.Err() != nil || time.Since(tried) > recoveryLimit {
			return err
		}
		r.logf("could not repair all faults, retrying: %v", err)
	}
}

// timing returns the timing that the nodes use.
func (r *runner) timing() ha.Timing {
	if r.o.plan != nil {
		return r.o.plan.Timing
	}
	return timingOn(r.o.store)
}

// tearDown kills all processes and removes the temporary files. It also works after a partial
// setup.
func (r *runner) tearDown() error {
	var errs []error
	if r.clients != nil {
		errs = append(errs, r.clients.stop())
	}
	if r.twin != nil {
		errs = append(errs, r.twin.Kill())
	}
	if f := r.env; f != nil {
		if f.cluster != nil {
			errs = append(errs, f.cluster.Kill())
		}
		if f.store != nil {
			errs = append(errs, f.store.Kill())
		}
	}
	if r.network != nil {
		errs = append(errs, r.network.Close())
	}
	if r.sweeper != nil {
		errs = append(errs, r.sweeper.Stop())
	}
	if r.dir != "" {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		errs = append(errs, testbed.Sweep(ctx, r.dir))
		cancel()
	}
	if r.reaper != nil {
		r.reaper.Stop()
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("clean up: %w", err)
	}
	return nil
}
