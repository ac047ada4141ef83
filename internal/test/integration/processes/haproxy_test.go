package processes_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// proxy is an HAProxy in front of a cluster.
type proxy struct {
	*testbed.HAProxy

	c *cluster
}

// connect connects to a port of the proxy.
func (p proxy) connect(port int) (*pgconn.PgConn, error) {
	target := p.c.Target()
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=%s dbname=%s sslmode=disable connect_timeout=30",
		port, target.User, target.Password, target.Database))
	if err != nil {
		return nil, err
	}
	return pgconn.ConnectConfig(p.c.waitCtx(), cfg)
}

// backend returns the node that a session is connected to, and whether that node is a standby.
func (p proxy) backend(conn *pgconn.PgConn) (node string, standby bool, err error) {
	result := conn.ExecParams(p.c.waitCtx(), "SELECT inet_server_port(), pg_is_in_recovery()", nil, nil, nil, nil).Read()
	if result.Err != nil {
		return "", false, result.Err
	}
	for _, n := range p.c.Target().Nodes {
		if strconv.Itoa(n.Port) == string(result.Rows[0][0]) {
			node = n.Name
		}
	}
	return node, string(result.Rows[0][1]) == "t", nil
}

// await waits until the read-write port routes to the given node.
func (p proxy) await(leader string) *pgconn.PgConn {
	p.c.t.Helper()
	var session *pgconn.PgConn
	require.Eventually(p.c.t, func() bool {
		conn, err := p.connect(p.Primary)
		if err != nil {
			return false
		}
		if node, standby, err := p.backend(conn); err == nil && node == leader && !standby {
			session = conn
			return true
		}
		_ = conn.Close(p.c.waitCtx())
		return false
	}, waitTimeout, ttl/50, "the read-write port does not route to %s", leader)
	return session
}

// awaitReplica waits until the read-only port routes to a standby.
func (p proxy) awaitReplica() {
	p.c.t.Helper()
	require.Eventually(p.c.t, func() bool {
		conn, err := p.connect(p.Replica)
		if err != nil {
			return false
		}
		defer conn.Close(p.c.waitCtx()) //nolint:errcheck // read-only
		_, standby, err := p.backend(conn)
		return err == nil && standby
	}, waitTimeout, ttl/50, "the read-only port does not route to a replica")
}

// TestHAProxy verifies that a load balancer that uses only the health checks finds the primary
// after a switchover and after a node failure, and routes reads to replicas.
func TestHAProxy(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	p := proxy{HAProxy: testbed.StartHAProxy(t, c.Cluster), c: c}
	first := p.await("a")
	p.awaitReplica()

	c.command("switchover", "--to", "b", "--yes")()
	second := p.await("b")
	_, _, err := p.backend(first)
	require.Error(t, err, "sessions on the old primary should be terminated")
	p.awaitReplica()

	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	early, err := p.connect(p.Primary)
	require.NoError(t, err, "a client should wait until the new primary accepts connections")
	require.NoError(t, early.Close(c.waitCtx()))
	third := p.await(leader)
	_, _, err = p.backend(second)
	require.Error(t, err)
	result := third.ExecParams(c.waitCtx(), "CREATE TEMPORARY TABLE written ()", nil, nil, nil, nil).Read()
	require.NoError(t, result.Err)
	p.awaitReplica()

	require.NoError(t, c.StartNode("b"))
	c.awaitHealthy(leader)
	c.check(leader)
}
