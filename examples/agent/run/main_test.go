package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// asProgram is the environment variable that makes the test binary run main.
const asProgram = "PGHAD_EXAMPLE_AGENT"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// waitTimeout is the timeout for each wait.
const waitTimeout = 2 * time.Minute

// node is one agent and its server.
type node struct {
	t     *testing.T
	name  string
	dir   string
	port  int
	http  string
	flags []string // select the store and the TTL
	cmd   *exec.Cmd
	child *testbed.Child
}

func (n *node) start() {
	n.t.Helper()
	log, err := os.OpenFile(n.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	require.NoError(n.t, err)
	defer log.Close() //nolint:errcheck // the child has its own descriptor
	n.cmd = exec.Command(os.Args[0], "-name", n.name, "-dir", n.dir, "-port", strconv.Itoa(n.port), "-http", n.http,
		"-hba", "host all all 127.0.0.1/32 trust", "-create") // All nodes race to create the cluster.
	require.NoError(n.t, os.WriteFile(n.dir+".password", []byte("test\n"), 0o600))
	n.cmd.Args = append(n.cmd.Args, "-password-file", n.dir+".password")
	n.cmd.Args = append(n.cmd.Args, n.flags...)
	n.cmd.Env, n.cmd.Stdout, n.cmd.Stderr = append(os.Environ(), asProgram+"=1"), log, log
	n.child, err = testbed.StartChild(n.cmd, syscall.SIGTERM)
	require.NoError(n.t, err)
}

// kill kills the agent and its server, to simulate a host failure.
func (n *node) kill() {
	n.t.Helper()
	require.NoError(n.t, n.child.Kill())
	<-n.child.Done()
	n.killServer()
}

func (n *node) killServer() {
	n.t.Helper()
	text, err := os.ReadFile(filepath.Join(n.dir, "data", "postmaster.pid"))
	if os.IsNotExist(err) {
		return
	}
	require.NoError(n.t, err)
	line, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(line)
	require.NoError(n.t, err)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		require.ErrorIs(n.t, err, syscall.ESRCH)
	}
}

// get sends a GET request to the agent.
func (n *node) get(path string) (code int, text string) {
	ctx, cancel := context.WithTimeout(n.t.Context(), 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.http+path, http.NoBody)
	require.NoError(n.t, err)
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close() //nolint:errcheck // the body is only read
	body, err := io.ReadAll(answer.Body)
	require.NoError(n.t, err)
	return answer.StatusCode, string(body)
}

// serves reports whether a health check of the node passes.
func (n *node) serves(path string) bool {
	code, _ := n.get(path)
	return code == http.StatusOK
}

// quorum returns the setting that commits wait for on a primary, or "" if the server is unreachable.
func (n *node) quorum() (setting string) {
	conn, err := n.connect()
	if err != nil {
		return ""
	}
	defer conn.Close(n.t.Context()) //nolint:errcheck // the connection is only read
	_ = conn.QueryRow(n.t.Context(), "SHOW synchronous_standby_names").Scan(&setting)
	return setting
}

func (n *node) connect() (*pgx.Conn, error) {
	return pgx.Connect(n.t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", n.port))
}

// cluster is the set of nodes under test.
type cluster struct {
	t     *testing.T
	nodes []*node

	lastID       int   // of the last insert that was attempted
	acknowledged []int // the IDs of the rows whose commits have succeeded
}

func newCluster(t *testing.T, flags ...string) *cluster {
	t.Helper()
	testbed.NeedPostgres(t)
	testbed.ProvideModule(t)
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	c, dir := &cluster{t: t}, testbed.Dir(t)
	for i, name := range []string{"a", "b", "c"} {
		c.nodes = append(c.nodes, &node{
			t: t, name: name, dir: filepath.Join(dir, name), port: ports[2*i], http: "127.0.0.1:" + strconv.Itoa(ports[2*i+1]), flags: flags,
		})
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			_ = n.cmd.Process.Signal(syscall.SIGTERM)
		}
		for _, n := range c.nodes {
			<-n.child.Done()
			if log, err := os.ReadFile(n.dir + ".log"); err == nil && t.Failed() {
				t.Logf("agent %s:\n%s", n.name, log)
			}
			n.killServer() // in case the agent could not stop it
		}
	})
	for _, n := range c.nodes {
		n.start()
	}
	return c
}

// await waits for a primary that accepts clients and whose synchronous setting contains the given text.
func (c *cluster) await(setting string) *node {
	c.t.Helper()
	var leader *node
	require.Eventually(c.t, func() bool {
		for _, n := range c.nodes {
			if n.serves("/primary") {
				leader = n
				return strings.Contains(n.quorum(), setting)
			}
		}
		return false
	}, waitTimeout, 50*time.Millisecond)
	return leader
}

// insert commits rows on a node until it has inserted the given number, or a statement fails.
func (c *cluster) insert(n *node, rows int) error {
	conn, err := n.connect()
	if err != nil {
		return err
	}
	defer conn.Close(c.t.Context()) //nolint:errcheck // the commits are already acknowledged
	if _, err := conn.Exec(c.t.Context(), "CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)"); err != nil {
		return err
	}
	for range rows {
		c.lastID++
		if _, err := conn.Exec(c.t.Context(), "INSERT INTO orders VALUES ($1)", c.lastID); err != nil {
			return err
		}
		c.acknowledged = append(c.acknowledged, c.lastID)
	}
	return nil
}

// interrupt runs an event while a client writes to the primary, and waits for that client to fail.
func (c *cluster) interrupt(primary *node, event func()) {
	c.t.Helper()
	require.NoError(c.t, c.insert(primary, 20))
	underLoad := []int{c.lastID + 50}
	failed := make(chan error, 1)
	go func() { failed <- c.insert(primary, 1<<30) }()
	require.Eventually(c.t, func() bool { return primary.hasRows(underLoad) }, waitTimeout, 50*time.Millisecond)
	event()
	require.Error(c.t, <-failed)
}

// hasRows reports whether the node responds and has all of the given rows.
func (n *node) hasRows(ids []int) bool {
	conn, err := n.connect()
	if err != nil {
		return false
	}
	defer conn.Close(n.t.Context()) //nolint:errcheck // the connection is only read
	var found int
	err = conn.QueryRow(n.t.Context(), "SELECT count(*) FROM orders WHERE id = ANY($1)", ids).Scan(&found)
	return err == nil && found == len(ids)
}

// awaitReplica waits until a former primary has all rows, and all three nodes are in the quorum.
func (c *cluster) awaitReplica(replica, primary *node) {
	c.t.Helper()
	require.NoError(c.t, c.insert(primary, 20))
	require.Eventually(c.t, func() bool { return replica.hasRows(c.acknowledged) }, waitTimeout, 50*time.Millisecond)
	require.Eventually(c.t, func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *node) bool { return n != primary && !n.serves("/quorum") })
	}, waitTimeout, 50*time.Millisecond)
	require.True(c.t, replica.serves("/replica"))
}

// failOverAndBack kills the primary's host under load, lets it rejoin, and switches over to it
// under load. No acknowledged row may be lost.
func (c *cluster) failOverAndBack(store dcs.Store) {
	t := c.t
	t.Helper()
	keys, err := record.NewKeys("service", "example")
	require.NoError(t, err)
	first := c.await("ANY 1")
	other := slices.IndexFunc(c.nodes, func(n *node) bool { return n != first })
	c.awaitReplica(c.nodes[other], first)
	require.Eventually(t, func() bool {
		now, err := ha.ReadRecords(t.Context(), store, keys)
		return err == nil && now.Quorum.Value.Deposable
	}, waitTimeout, 50*time.Millisecond, "fast failover must become available")
	c.interrupt(first, first.kill)

	second := c.await("ANY 1")
	require.NotEqual(t, first.name, second.name)
	require.True(t, second.hasRows(c.acknowledged), "the failover lost an acknowledged row")
	_, exported := second.get("/metrics")
	require.Contains(t, exported, fmt.Sprintf(`pghad_outage_duration_seconds_count{cause="failover",name=%q,scope="example"} 1`, second.name))
	require.Contains(t, exported, "pghad_tolerated_failures{")
	first.start()
	c.awaitReplica(first, second)

	operator, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys})
	require.NoError(t, err)
	c.interrupt(second, func() {
		require.EventuallyWithT(t, func(t *assert.CollectT) { // the leader's status may not show the replica yet
			_, err := operator.ScheduleSwitchover(c.t.Context(), admin.SwitchoverRequest{To: first.name, By: "test"})
			require.NoError(t, err)
		}, waitTimeout, 100*time.Millisecond)
	})
	require.Eventually(t, func() bool { return first.serves("/primary") }, waitTimeout, 50*time.Millisecond)
	require.Same(t, first, c.await("ANY 1"))
	require.True(t, first.hasRows(c.acknowledged), "the switchover lost an acknowledged row")
	c.awaitReplica(second, first)
}

func TestCluster(t *testing.T) {
	t.Parallel()
	endpoints := testbed.StartEtcd(t).Endpoints()
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: endpoints})
	require.NoError(t, err)
	defer store.Close()                                     //nolint:errcheck // the requests have completed
	c := newCluster(t, "-etcd", endpoints[0], "-ttl", "5m") // Only a fast failover ends before waitTimeout.
	c.failOverAndBack(store)
}

func TestClusterOnZooKeeper(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	address := testbed.StartZooKeeper(t).Address()
	store, err := zk.Open(t.Context(), zk.Config{Servers: []string{address}})
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // the requests have completed
	c := newCluster(t, "-zookeeper", address, "-ttl", "20s")
	c.failOverAndBack(store)
}
