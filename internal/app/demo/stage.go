package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// namespace is the default store namespace.
const namespace = "service"

// quickTiming is the timing for Options.Quick. It is shorter than the defaults, which are meant for
// separate hosts. A dead node is detected within the TTL plus the store's delay in expiring
// sessions (servers.expiryDelay).
var quickTiming = ha.Timing{
	TTL: 3 * time.Second, RenewEvery: 700 * time.Millisecond, Margin: time.Second, Observe: 500 * time.Millisecond,
	Request: 700 * time.Millisecond, RemovalDelay: 2 * time.Second, ElectionTimeout: 5 * time.Second,
}

// stage holds all components of a running demo.
type stage struct {
	testbed.Load

	dir       string
	program   string // the pghad executable
	began     time.Time
	err       io.Writer // receives progress messages and logs
	events    *events   // the live view's events; if nil, progress goes to err
	timing    ha.Timing // the nodes' timing
	mode      string    // the replication mode
	witnesses []string
	reaper    *reaper.Reaper
	sweeper   *testbed.Sweeper
	servers   *servers
	cluster   *testbed.Cluster
	haproxy   *testbed.HAProxy // if nil, clients find the primary themselves
	looker    *workload.Looker
	twin      *testbed.PostgresServer
}

// setUp starts all processes but does not wait for the cluster. After an error, it leaves nothing
// behind.
func setUp(ctx context.Context, o Options) (*stage, error) {
	s := &stage{began: time.Now(), err: o.Stderr, mode: o.Mode, program: o.Program}
	if err := s.build(ctx, o); err != nil {
		return nil, errors.Join(err, s.tearDown(false))
	}
	return s, nil
}

func (s *stage) build(ctx context.Context, o Options) error {
	var err error
	if s.reaper, err = reaper.Start(reaper.Config{}); err != nil {
		s.sayf("%v; detecting a killed node may take longer", err)
	}
	if s.dir, err = testbed.MakeDir("pghad-demo-"); err != nil {
		return err
	}
	if s.sweeper, err = startSweeper(o.Program, s.dir); err != nil {
		return err
	}
	if s.servers, err = newServers(o, s.dir); err != nil {
		return err
	}
	// Start the store before choosing the nodes' ports, because another program could take them in
	// the meantime.
	if err := s.servers.Start(ctx); err != nil {
		return err
	}
	var timing ha.Timing // The zero value selects the defaults.
	if o.Quick {
		timing = quickTiming
	}
	s.timing = timing.Defaults()
	names := []string{"a", "b", "c"}
	if o.Witness {
		names[2] = "w"
		s.witnesses = []string{"w"}
	}
	s.cluster, err = testbed.NewCluster(testbed.ClusterConfig{
		Binary: o.Program, Dir: s.dir, Store: s.servers.Store, BinDir: o.BinDir, Timing: timing, Mode: o.Mode,
		Names: names, Witnesses: s.witnesses, Parameters: map[string]string{"shared_buffers": "32MB"},
		NoCommitModule: true, // The demo must run without a compiler, and its data does not matter.
	})
	if err != nil {
		return err
	}
	if o.HAProxy {
		if s.haproxy, err = testbed.NewHAProxy(s.cluster.Target(), s.cluster.APIPorts(), filepath.Join(s.dir, "haproxy")); err != nil {
			return err
		}
		if err := s.haproxy.Start(ctx); err != nil {
			return err
		}
	}
	if err := s.OpenLedger(filepath.Join(s.dir, "ledger")); err != nil {
		return err
	}
	if s.looker, err = workload.NewLooker(s.cluster.Target()); err != nil {
		return err
	}
	return s.cluster.Start()
}

// view reads the records of the cluster.
func (s *stage) view(ctx context.Context) (clusterview.View, error) {
	return s.show(s.cluster.Records(ctx))
}

// show builds a view from the records.
func (s *stage) show(records stored.Cluster, err error) (clusterview.View, error) {
	if err != nil {
		return clusterview.View{}, err
	}
	return clusterview.Build(namespace, s.cluster.Name(), clusterstate.Reading{Cluster: records, At: time.Now()}), nil
}

// awaitCluster waits until the cluster is bootstrapped and healthy.
func (s *stage) awaitCluster(ctx context.Context) (clusterview.View, error) {
	if len(s.witnesses) > 0 {
		s.sayf("started two database servers, a witness and %s; the first server runs initdb, the second clones it, and the witness receives only WAL", s.servers.Title())
	} else {
		s.sayf("started three nodes and %s; the first node runs initdb, and the others clone it", s.servers.Title())
	}
	return s.show(s.cluster.Launch(ctx, quorum.Mode(s.mode)))
}

// awaitHealthy waits until all replicas are streaming and are quorum members.
func (s *stage) awaitHealthy(ctx context.Context) (clusterview.View, error) {
	return s.show(s.cluster.AwaitReady(ctx, quorum.Mode(s.mode)))
}

// startWorkload creates the test table and starts the writers. The pinned writers each write to one
// fixed node in order to detect a second primary, so they bypass HAProxy.
func (s *stage) startWorkload(ctx context.Context) error {
	target := s.cluster.Target()
	if s.haproxy != nil {
		target = s.haproxy.Target()
		s.sayf("HAProxy routes port %d to the primary and port %d to the replicas", s.haproxy.Primary, s.haproxy.Replica)
	}
	if err := workload.CreateTable(ctx, target); err != nil {
		return err
	}
	return s.StartClients(workload.WritersConfig{Target: target}, workload.PinnedConfig{Target: s.cluster.Target()})
}

// tearDown kills all processes and, unless keep is true, removes all files. It also works on a
// partially built stage.
func (s *stage) tearDown(keep bool) error {
	var errs []error
	errs = append(errs, s.StopClients())
	if s.looker != nil {
		s.looker.Close()
	}
	if s.Ledger != nil {
		errs = append(errs, s.Ledger.Close())
	}
	if s.haproxy != nil {
		errs = append(errs, s.haproxy.Kill())
	}
	if s.cluster != nil {
		errs = append(errs, s.cluster.Kill())
	}
	if s.twin != nil {
		errs = append(errs, s.twin.Kill())
	}
	if s.servers != nil {
		errs = append(errs, s.servers.Kill()) // The store's data is no longer needed.
	}
	if s.sweeper != nil {
		errs = append(errs, s.sweeper.Stop())
	}
	if s.dir != "" && !keep {
		errs = append(errs, testbed.RemoveAll(s.dir))
	}
	if s.reaper != nil {
		s.reaper.Stop()
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("could not clean up: %w", err)
	}
	return nil
}

// sayf prints a progress message.
func (s *stage) sayf(format string, args ...any) {
	line := fmt.Sprintf("%6.2fs  %s", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
	if s.events != nil {
		s.events.add(line)
		return
	}
	_, _ = io.WriteString(s.err, line+"\n") // There is nowhere to report an error.
}

// logs prints the tail of every log.
func (s *stage) logs() {
	var text strings.Builder
	for _, name := range s.cluster.Names() {
		text.WriteString(s.cluster.LogTail(name))
	}
	text.WriteString(s.servers.LogTail())
	if s.haproxy != nil {
		text.WriteString("=== HAProxy\n" + s.haproxy.LogTail())
	}
	_, _ = io.WriteString(s.err, text.String()) // There is nowhere to report an error.
}
