// Package integration_test runs complete nodes in a single process: ha.Node with pg/pgctl, real
// PostgreSQL servers and the in-memory store. It is the cheapest test tier that exercises all
// components together with a real PostgreSQL.
package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// timing is for the slow tests, some of which wait for timeouts to expire. The tests of `make test`
// share the host with other packages and use newTolerantCluster.
var timing = ha.Timing{
	TTL: 6 * time.Second, RenewEvery: time.Second, Margin: 2 * time.Second, Observe: 300 * time.Millisecond,
	Request: time.Second, RemovalDelay: time.Second, ElectionTimeout: 5 * time.Second,
}

// cluster is a set of nodes that share one store.
type cluster struct {
	t      *testing.T
	dir    string
	store  *memory.Cluster
	keys   record.Keys
	nodes  map[string]*node
	timing ha.Timing
	// events holds optional event callbacks, by node name.
	events map[string]ha.Events
	// configure holds optional functions that adjust a node's configuration before it starts.
	configure map[string]func(*ha.NodeConfig)
}

// node represents one host: its PostgreSQL controller, its disk and its running agent.
type node struct {
	name       string
	port       int
	controller *pgctl.Controller
	disk       ha.Disk
	node       *ha.Node
	store      dcs.Store
	stop       context.CancelCauseFunc
	done       chan error
}

func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	bin := testbed.NeedPostgres(t)
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	c := &cluster{
		t: t, dir: testbed.Dir(t), store: memory.New(memory.Config{Clock: clock.New()}), keys: keys, nodes: map[string]*node{},
		timing: timing, events: map[string]ha.Events{}, configure: map[string]func(*ha.NodeConfig){},
	}
	ports, err := testbed.FreePorts(len(names))
	require.NoError(t, err)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	for i, name := range names {
		home := filepath.Join(c.dir, name)
		require.NoError(t, account.MakeDir(home))
		disk, err := ha.FileDisk(filepath.Join(home, "agent"))
		require.NoError(t, err)
		state := filepath.Join(home, "state")
		require.NoError(t, account.MakeDir(state))
		controller, err := pgctl.New(pgctl.Config{
			BinDir: bin, DataDir: filepath.Join(home, "data"), StateDir: state, ListenHost: "127.0.0.1", Port: ports[i], Name: name,
			ReplicationPassword: "secret", HBA: []string{"host all all 127.0.0.1/32 trust"},
			Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "40", "fsync": "on", "wal_level": "logical"},
			Logger:     logger(t, name+"/pg"), NoCommitModule: true, NoGuard: true,
		})
		require.NoError(t, err)
		n := &node{name: name, port: ports[i], controller: controller, disk: disk}
		c.nodes[name] = n
		t.Cleanup(func() {
			if n.stop != nil {
				c.shutDown(name, ha.ExitStop)
			}
			require.NoError(t, n.controller.Close())
		})
	}
	t.Cleanup(func() {
		if t.Failed() {
			c.dumpLogs()
		}
	})
	return c
}

// newTolerantCluster is like newCluster, but uses testbed.TolerantTiming.
func newTolerantCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	c := newCluster(t, names...)
	c.timing = testbed.TolerantTiming()
	return c
}

// logger returns a logger that writes to the test output. It logs at debug level if PGHAD_TEST_LOG
// is set.
func logger(t *testing.T, name string) *slog.Logger {
	t.Helper()
	level := slog.LevelWarn
	if os.Getenv("PGHAD_TEST_LOG") != "" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: level})).With("node", name)
}

func (c *cluster) dumpLogs() {
	for name := range c.nodes {
		logs, _ := filepath.Glob(filepath.Join(c.dir, name, "state", "*log*"))
		for _, path := range logs {
			text, _ := os.ReadFile(path)
			if len(text) > 6000 {
				text = text[len(text)-6000:]
			}
			c.t.Logf("=== %s\n%s", path, text)
		}
	}
}

func (c *cluster) start(name string, bootstrap bool) {
	c.t.Helper()
	n := c.nodes[name]
	n.store = c.store.Client(name)
	cfg := ha.NodeConfig{
		Cluster: "test", Name: name, Store: n.store, Postgres: n.controller, Disk: n.disk, Host: "127.0.0.1", Port: n.port,
		Timing: c.timing, Bootstrap: bootstrap, Logger: logger(c.t, name), Events: c.events[name],
	}
	if configure := c.configure[name]; configure != nil {
		configure(&cfg)
	}
	built, err := ha.NewNode(cfg)
	require.NoError(c.t, err)
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(c.t.Context())) // the test's cleanup stops the node
	n.node, n.stop, n.done = built, cancel, make(chan error, 1)
	go func() { n.done <- built.Run(ctx) }()
}

// stop shuts a node down gracefully. A primary hands over first.
func (c *cluster) stop(name string) { c.shutDown(name, ha.ExitHandOver) }

// shutDown stops a node's agent. The exit mode determines what happens to its server.
func (c *cluster) shutDown(name string, how ha.Exit) {
	c.t.Helper()
	c.nodes[name].stop(how.Cause())
	c.awaitExit(name)
}

// awaitExit waits for a stopping node to exit.
func (c *cluster) awaitExit(name string) {
	c.t.Helper()
	n := c.nodes[name]
	require.NoError(c.t, receive(c.t, "the exit of "+name, n.done))
	require.NoError(c.t, n.store.Close())
	n.stop = nil
}

// receive returns the next value from a channel, or fails the test after a timeout.
func receive[T any](t *testing.T, what string, from <-chan T) (found T) {
	t.Helper()
	select {
	case found = <-from:
	case <-time.After(time.Minute):
		t.Fatalf("timed out waiting for %s", what)
	}
	return found
}

// await waits until the cluster's records satisfy a condition. It rechecks on every watch update.
func (c *cluster) await(what string, good func(stored.Cluster) bool) stored.Cluster {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	observer := c.store.Client("observer")
	defer observer.Close() //nolint:errcheck // test client
	var last stored.Cluster
	for update := range observer.Watch(ctx, c.keys.Prefix()) {
		last = stored.Parse(c.keys, update.KVs)
		if good(last) {
			return last
		}
	}
	for _, n := range c.nodes {
		if n.node != nil {
			status := n.node.Status()
			c.t.Logf("%s: %s because %s; waiting for: %s; tracker: %s", n.name, status.Plan, status.Because, status.Why, status.Tracker)
		}
	}
	c.t.Fatalf("timed out waiting for %s; quorum %s, failover %+v, leader %+v", what, last.Quorum.Value.Config, last.Failover.Value, last.Leader)
	return last
}

// healthy returns a condition that holds when the given node leads a fully healthy cluster of n
// nodes in the given mode.
func healthy(leader string, n int, mode quorum.Mode) func(stored.Cluster) bool {
	return func(r stored.Cluster) bool {
		return r.Leader.Holder == leader && testbed.CheckHealthy(r, n, mode) == nil
	}
}

// sql runs a statement on a node.
func (c *cluster) sql(name, statement string, into ...any) error {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	conn, err := pgx.Connect(ctx, fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres", c.nodes[name].port))
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // test connection
	if len(into) > 0 {
		return conn.QueryRow(ctx, statement).Scan(into...)
	}
	_, err = conn.Exec(ctx, statement)
	return err
}

// awaitInt waits until a query on a node returns the given integer. The records can show a standby
// as streaming before it has replayed the latest commits.
func (c *cluster) awaitInt(name, query string, want int) {
	c.t.Helper()
	require.EventuallyWithT(c.t, func(t *assert.CollectT) {
		var got int
		require.NoError(t, c.sql(name, query, &got))
		require.Equal(t, want, got)
	}, time.Minute, 50*time.Millisecond, "%s on %s", query, name)
}

// killServer kills the postmaster with SIGKILL, as an operator or the OOM killer would.
func (c *cluster) killServer(name string) {
	c.t.Helper()
	status, err := c.nodes[name].controller.Status(c.t.Context())
	require.NoError(c.t, err)
	require.NotZero(c.t, status.Postgres)
	process, err := os.FindProcess(status.Postgres)
	require.NoError(c.t, err)
	require.NoError(c.t, process.Kill())
}
