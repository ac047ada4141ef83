// Package processes_test runs scenarios, many of them from pgconsul's test suite, on clusters of
// real processes: pghad, PostgreSQL, and etcd or ZooKeeper. They complement the simulated scenarios
// in ha/hatest/testdata/plans by showing that the real processes behave as the simulator models
// them.
package processes_test

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// timing is for the slow tests, many of which wait for leases to expire. The tests of `make test`
// share the host with other packages and use testbed.TolerantTiming.
var timing = ha.Timing{
	TTL: ttl, RenewEvery: time.Second, Margin: 1500 * time.Millisecond, Observe: 500 * time.Millisecond, Request: time.Second,
	RemovalDelay: 2 * time.Second, ElectionTimeout: 5 * time.Second,
}

const (
	// ttl is the lease TTL that the timing variable specifies.
	ttl = 5 * time.Second
	// waitTimeout limits the wait for events that normally occur within seconds.
	waitTimeout = 90 * time.Second
	// writers is the number of writing clients. Each has one commit in flight at a time.
	writers = 2
)

// slots limits the number of concurrent clusters, because each has ten or more processes.
var slots = make(chan struct{}, 3)

// TestMain runs the tests in a private network namespace and reaps the orphaned processes of killed
// nodes.
func TestMain(m *testing.M) {
	code := testbed.RunIsolated(m)
	if programDir != "" {
		_ = os.RemoveAll(programDir) // best effort
	}
	os.Exit(code)
}

// programDir is the directory that contains the built binary.
var programDir string

// program returns the path of pghad, which is built on first use.
func program(t *testing.T) string {
	t.Helper()
	testbed.SkipIfShort(t)
	path, err := buildProgram()
	require.NoError(t, err)
	return path
}

var buildProgram = sync.OnceValues(func() (path string, err error) {
	if programDir, err = testbed.MakeDir("pghad-processes-"); err != nil {
		return "", err
	}
	return testbed.Build(context.Background(), programDir, "pghad")
})

// cluster is a running cluster with clients that write continuously.
type cluster struct {
	*testbed.Cluster
	t      *testing.T
	store  *testbed.Store
	timing ha.Timing

	ledger  *workload.Ledger
	path    string // ledger file
	writers *workload.Writers
	traces  map[string]testbed.Traces
	servers map[string]int // postmaster PIDs at the start of the test
}

// start starts a cluster of nodes a, b and so on, with its own store of the given kind, and waits
// until it is healthy. Node a is the primary.
func start(t *testing.T, kind string, nodes int) *cluster {
	t.Helper()
	return startOn(t, nil, kind, nodes)
}

// startOn is like start, but puts each server on its own host in the network. A nil network means
// loopback.
func startOn(t *testing.T, network *testbed.Net, kind string, nodes int) *cluster {
	t.Helper()
	return startWith(t, program(t), network, kind, nodes)
}

// startWith is like startOn, but runs the given pghad binary.
func startWith(t *testing.T, binary string, network *testbed.Net, kind string, nodes int) *cluster {
	t.Helper()
	return startAs(t, testbed.ClusterConfig{Binary: binary, Net: network}, kind, nodes)
}

// startAs is like start, but takes additional configuration.
func startAs(t *testing.T, cfg testbed.ClusterConfig, kind string, nodes int) *cluster {
	t.Helper()
	if cfg.Binary == "" {
		cfg.Binary = program(t)
	}
	slots <- struct{}{}
	t.Cleanup(func() { <-slots })
	dir := testbed.Dir(t)
	c := &cluster{t: t, path: filepath.Join(dir, "ledger"), traces: map[string]testbed.Traces{}, servers: map[string]int{}}
	servers := 1
	if cfg.Net != nil {
		servers = 3
	}
	c.store = testbed.StartStore(t, testbed.StoreConfig{Kind: kind, Servers: servers, Net: cfg.Net})
	cfg.Dir, cfg.Names, cfg.Store, cfg.Timing = dir, []string{"a", "b", "c", "d"}[:nodes], c.store, cmp.Or(cfg.Timing, timing)
	c.timing = cfg.Timing
	parameters := map[string]string{"shared_buffers": "16MB"}
	maps.Copy(parameters, cfg.Parameters)
	cfg.Parameters = parameters
	var leader string
	c.Cluster, leader = testbed.StartCluster(t, cfg)
	require.Equal(t, "a", leader)
	c.write(c.waitCtx())
	var err error
	for _, name := range c.Servers() {
		c.traces[name], err = c.Traces(name)
		require.NoError(t, err)
		c.servers[name], err = c.Postmaster(name)
		require.NoError(t, err)
	}
	return c
}

// write starts the writers and the ledger that records their acknowledged commits.
func (c *cluster) write(ctx context.Context) {
	c.t.Helper()
	require.NoError(c.t, workload.CreateTable(ctx, c.Target()))
	var err error
	c.ledger, err = workload.OpenLedger(c.path)
	require.NoError(c.t, err)
	c.t.Cleanup(func() {
		if c.writers != nil {
			_ = c.writers.Stop() // the test has already failed
		}
		_ = c.ledger.Close()
	})
	c.startWriters()
	c.awaitWrites()
}

func (c *cluster) startWriters() {
	c.t.Helper()
	var err error
	c.writers, err = workload.StartWriters(workload.WritersConfig{Ledger: c.ledger, Target: c.Target(), Count: writers, Every: 20 * time.Millisecond})
	require.NoError(c.t, err)
}

func (c *cluster) stopWriters() {
	c.t.Helper()
	require.NoError(c.t, c.writers.Stop())
	c.writers = nil
}

// waitCtx returns a context that expires after waitTimeout.
func (c *cluster) waitCtx() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	c.t.Cleanup(cancel)
	return ctx
}

// awaitHealthy waits until the cluster is fully healthy with the given leader, or with any leader
// if it is "". It returns the leader.
func (c *cluster) awaitHealthy(leader string) string {
	c.t.Helper()
	records, err := c.AwaitHealthy(c.waitCtx(), testbed.Goal{Leader: leader, Sessions: true})
	require.NoError(c.t, err)
	return records.Leader.Holder
}

// awaitLeader waits until a node other than the given ones is the leader and accepts connections.
func (c *cluster) awaitLeader(not ...string) string {
	c.t.Helper()
	leader, err := c.AwaitLeader(c.waitCtx(), not...)
	require.NoError(c.t, err)
	return leader
}

// awaitRecords waits until the records satisfy a condition.
func (c *cluster) awaitRecords(what string, good func(stored.Cluster) bool) {
	c.t.Helper()
	ctx := c.waitCtx()
	store, err := c.Client(ctx)
	require.NoError(c.t, err)
	for update := range store.Watch(ctx, c.Keys().Prefix()) {
		if update.Err == nil && good(stored.Parse(c.Keys(), update.KVs)) {
			return
		}
	}
	c.t.Fatalf("timed out waiting for %s", what)
}

// awaitWrites waits until commits that start after this call are acknowledged.
func (c *cluster) awaitWrites() {
	c.t.Helper()
	before := c.ledger.Counts().Acknowledged
	require.Eventually(c.t, func() bool { return c.ledger.Counts().Acknowledged > before+writers }, waitTimeout, 20*time.Millisecond,
		"no commits were acknowledged")
}

// requireNoCommitsFor asserts that no commit that starts after this call is acknowledged within d.
func (c *cluster) requireNoCommitsFor(d time.Duration) {
	c.t.Helper()
	before := c.ledger.Counts().Acknowledged
	require.Never(c.t, func() bool { return c.ledger.Counts().Acknowledged > before+writers }, d, 50*time.Millisecond, "a commit was acknowledged")
}

// check stops the writers. It asserts that the primary and all standbys have every acknowledged
// row, and that no two nodes accepted writes at the same time.
func (c *cluster) check(primary string) {
	c.t.Helper()
	c.awaitWrites()
	c.stopWriters()
	require.NoError(c.t, c.ledger.Close())
	report, err := workload.Check(c.waitCtx(), workload.CheckConfig{Ledger: c.path, Target: c.Target(), Primary: primary, CatchUp: waitTimeout})
	require.NoError(c.t, err)
	require.Equal(c.t, workload.VerdictOK, report.Verdict(), "%+v", report)
	require.Empty(c.t, report.Absent)
	require.Positive(c.t, report.Acknowledged)
}

// requireNotCopied asserts that the nodes were neither rewound nor cloned.
func (c *cluster) requireNotCopied(names ...string) {
	c.t.Helper()
	for _, name := range names {
		back, err := c.traces[name].Comeback()
		require.NoError(c.t, err)
		require.False(c.t, back.Copied, "%s: %s", name, back)
	}
}

// requireNotRestarted asserts that the nodes still run their original postmasters.
func (c *cluster) requireNotRestarted(names ...string) {
	c.t.Helper()
	for _, name := range names {
		pid, err := c.Postmaster(name)
		require.NoError(c.t, err)
		require.Equal(c.t, c.servers[name], pid, "the server of %s was restarted", name)
	}
}

// other returns a node that is not in the given list.
func (c *cluster) other(than ...string) string {
	for _, name := range c.Names() {
		if !slices.Contains(than, name) {
			return name
		}
	}
	return ""
}

// command runs a pghad command in the background. The returned function waits for it to exit.
func (c *cluster) command(args ...string) (wait func()) {
	c.t.Helper()
	done := make(chan struct{})
	ctx := c.waitCtx()
	go func() {
		defer close(done)
		if out, err := c.Command(ctx, args[0], args[1:]...); err != nil {
			c.t.Logf("pghad %s: %v: %s", strings.Join(args, " "), err, out)
		}
	}()
	return func() { <-done }
}

// postmaster returns the PID of a node's postmaster, or 0 if it is not running.
func (c *cluster) postmaster(name string) int {
	pid, err := c.Postmaster(name)
	if err != nil {
		return 0
	}
	return pid
}

// superuser runs a statement as the superuser over a node's Unix socket.
func (c *cluster) superuser(name, statement string) {
	c.t.Helper()
	_, err := c.Query(c.waitCtx(), name, statement)
	require.NoError(c.t, err)
}

// cascade sets the replicatefrom tag of a node and restarts its agent.
func (c *cluster) cascade(name, source string) {
	c.t.Helper()
	path, err := c.ConfigFile(name)
	require.NoError(c.t, err)
	text, err := os.ReadFile(path)
	require.NoError(c.t, err)
	text = append(text, "tags:\n  replicatefrom: "+source+"\n"...)
	require.NoError(c.t, os.WriteFile(path, text, 0o600))
	require.NoError(c.t, c.KillAgent(name))
	require.NoError(c.t, c.StartNode(name))
}

// awaitUpstream waits until a node's WAL receiver streams from the given upstream node.
func (c *cluster) awaitUpstream(name, from string) {
	c.t.Helper()
	var port int
	for _, node := range c.Target().Nodes {
		if node.Name == from {
			port = node.Port
		}
	}
	ctx := c.waitCtx()
	require.Eventually(c.t, func() bool {
		rows, err := c.Query(ctx, name, "SELECT sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming'")
		return err == nil && len(rows) == 1 && rows[0] == strconv.Itoa(port)
	}, waitTimeout, 100*time.Millisecond, "%s is not streaming from %s", name, from)
}
