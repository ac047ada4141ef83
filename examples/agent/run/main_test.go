package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha/record"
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
	etcd  string
	cmd   *exec.Cmd
	child *testbed.Child
}

func (n *node) start() {
	n.t.Helper()
	log, err := os.OpenFile(n.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	require.NoError(n.t, err)
	defer log.Close() //nolint:errcheck // the child has its own descriptor
	n.cmd = exec.Command(os.Args[0], "-name", n.name, "-dir", n.dir, "-port", strconv.Itoa(n.port), "-http", n.http, "-etcd", n.etcd,
		"-ttl", "1m", "-hba", "host all all 127.0.0.1/32 trust", "-create="+strconv.FormatBool(n.name == "a"))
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

func (n *node) report() (r agent.Report) {
	_, text := n.get("/status")
	_ = json.Unmarshal([]byte(text), &r) // an unreachable agent gives an empty report
	return r
}

func (n *node) connect() (*pgx.Conn, error) {
	return pgx.Connect(n.t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", n.port))
}

// cluster is the set of nodes under test.
type cluster struct {
	t     *testing.T
	nodes []*node
	store *testbed.EtcdServer
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	testbed.NeedPostgres(t)
	store := testbed.StartEtcd(t)
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	c, dir := &cluster{t: t, store: store}, testbed.Dir(t)
	for i, name := range []string{"a", "b", "c"} {
		c.nodes = append(c.nodes, &node{
			t: t, name: name, dir: filepath.Join(dir, name), port: ports[2*i], http: "127.0.0.1:" + strconv.Itoa(ports[2*i+1]), etcd: store.Endpoints()[0],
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

// revokeLease revokes the leader's lease, so that the test does not have to wait for it to expire.
func (c *cluster) revokeLease() {
	c.t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: c.store.Endpoints()})
	require.NoError(c.t, err)
	defer client.Close() //nolint:errcheck // the requests have completed
	keys, err := record.NewKeys("service", "example")
	require.NoError(c.t, err)
	leader, err := client.Get(c.t.Context(), keys.Leader())
	require.NoError(c.t, err)
	require.Len(c.t, leader.Kvs, 1)
	_, err = client.Revoke(c.t.Context(), clientv3.LeaseID(leader.Kvs[0].Lease))
	require.NoError(c.t, err)
}

// await waits for a primary that accepts clients and whose recorded quorum contains the given text.
func (c *cluster) await(recorded string) *node {
	c.t.Helper()
	var leader *node
	require.Eventually(c.t, func() bool {
		for _, n := range c.nodes {
			if code, role := n.get("/role"); code == http.StatusOK {
				require.Equal(c.t, "primary\n", role)
				leader = n
				return strings.Contains(n.report().Quorum, recorded)
			}
		}
		return false
	}, waitTimeout, 50*time.Millisecond)
	return leader
}

// insert commits rows on a node and returns the number that were acknowledged.
func (c *cluster) insert(n *node, rows int) (acknowledged int) {
	conn, err := n.connect()
	if err != nil {
		return 0
	}
	defer conn.Close(c.t.Context()) //nolint:errcheck // the commits are already acknowledged
	_, err = conn.Exec(c.t.Context(), "CREATE TABLE IF NOT EXISTS orders (id serial, node text)")
	for err == nil && acknowledged < rows {
		if _, err = conn.Exec(c.t.Context(), "INSERT INTO orders (node) VALUES ($1)", n.name); err == nil {
			acknowledged++
		}
	}
	return acknowledged
}

// rowCount returns the number of rows on the node, or -1 on an error.
func (n *node) rowCount() (rows int) {
	conn, err := n.connect()
	if err != nil {
		return -1
	}
	defer conn.Close(n.t.Context()) //nolint:errcheck // the connection is only read
	if err := conn.QueryRow(n.t.Context(), "SELECT count(*) FROM orders").Scan(&rows); err != nil {
		return -1
	}
	return rows
}

// TestCluster verifies on real servers that no acknowledged row is lost when the primary's host
// fails under load, and that the node rejoins.
func TestCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	first := c.await("ANY 1")
	acknowledged := c.insert(first, 100)
	require.Equal(t, 100, acknowledged)

	written := make(chan int)
	go func() { written <- c.insert(first, 1<<30) }()
	require.Eventually(t, func() bool { return first.rowCount() > 200 }, waitTimeout, 50*time.Millisecond)
	first.kill()
	acknowledged += <-written
	c.revokeLease()

	second := c.await("ANY 1")
	require.NotEqual(t, first.name, second.name)
	require.GreaterOrEqual(t, second.rowCount(), acknowledged, "an acknowledged row was lost")
	code, _ := second.get("/health")
	require.Equal(t, http.StatusOK, code)
	acknowledged += c.insert(second, 50)

	// The failed node rejoins as a replica and receives all rows.
	first.start()
	require.Eventually(t, func() bool { return first.rowCount() >= acknowledged }, waitTimeout, 50*time.Millisecond)
	require.Eventually(t, func() bool { return strings.Count(second.report().Quorum, ".") == 3 }, waitTimeout, 50*time.Millisecond)
	require.Eventually(t, func() bool { // a new agent needs a step to determine its role
		code, role := first.get("/role")
		return code == http.StatusServiceUnavailable && role == "replica\n"
	}, waitTimeout, 50*time.Millisecond)
}
