package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
)

func TestThreeNodeFailover(t *testing.T) {
	t.Parallel()
	c := newTolerantCluster(t, "a", "b", "c")
	c.start("a", true)
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	c.start("b", false)
	c.await("a quorum member", healthy("a", 2, quorum.ModeQuorum))
	require.NoError(t, c.sql("a", "CREATE TABLE t (i int PRIMARY KEY)"))
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (1)"))

	// The third node starts later, because a primary with two replicas hands over if its restart
	// takes longer than Timing.Observe.
	t.Log("kill the postmaster: it should be restarted on the same node")
	c.killServer("a")
	require.Eventually(t, func() bool {
		return c.sql("a", "INSERT INTO t VALUES (2) ON CONFLICT (i) DO UPDATE SET i = 2") == nil // a failed attempt may have committed
	}, time.Minute, 50*time.Millisecond)
	c.start("c", false)
	r := c.await("the same primary with two quorum members", healthy("a", 3, quorum.ModeQuorum))
	require.Equal(t, uint64(1), r.Failover.Value.ID, "no election should be needed")

	t.Log("stop the primary's node: another node should be elected immediately")
	c.stop("a")
	r = c.await("another primary", func(r stored.Cluster) bool {
		return r.Leader.Held() && r.Leader.Holder != "a" && r.Status.Value.Leader == r.Leader.Holder && r.Status.Value.Gate == "open"
	})
	successor := r.Leader.Holder
	require.NoError(t, c.sql(successor, "INSERT INTO t VALUES (3)"))
	var rows int
	require.NoError(t, c.sql(successor, "SELECT count(*) FROM t", &rows))
	require.Equal(t, 3, rows)

	t.Log("the old primary rejoins as a replica")
	c.start("a", true)
	c.await("a healthy cluster", healthy(successor, 3, quorum.ModeQuorum))
	c.awaitInt("a", "SELECT count(*) FROM t", 3)
}
