package processes_test

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// startStandby starts a standby cluster that follows c and waits until all its nodes stream. A
// node named w is a witness.
func startStandby(c *cluster, names ...string) *cluster {
	c.t.Helper()
	binary := program(c.t)
	site := &cluster{t: c.t, path: filepath.Join(testbed.Dir(c.t), "ledger"), traces: map[string]testbed.Traces{}, servers: map[string]int{}}
	site.store = testbed.StartStore(c.t, testbed.StoreConfig{Kind: "etcd", Servers: 1})
	site.Cluster = testbed.PrepareCluster(c.t, testbed.ClusterConfig{
		Binary: binary, Names: names, Store: site.store, Timing: cmp.Or(c.timing, timing),
		Parameters: map[string]string{"shared_buffers": "16MB"}, Follows: c.Cluster, Witnesses: []string{"w"},
	})
	require.NoError(c.t, site.Start())
	site.awaitFollowing(len(names))
	return site
}

// awaitFollowing waits until a standby cluster streams from the source cluster's primary with the
// given number of nodes. It returns the standby leader.
func (c *cluster) awaitFollowing(nodes int, not ...string) (leader string) {
	c.t.Helper()
	c.awaitRecords("all nodes of the standby cluster to stream", func(r stored.Cluster) bool {
		source := r.Status.Value.Source
		if leader = r.StandbyLeader.Holder; leader == "" || r.Status.Value.Leader != leader || source == nil || !source.Streams || !source.Primary {
			return false
		}
		if slices.Contains(not, leader) {
			return false
		}
		streaming := 0
		for _, h := range r.Members {
			if h.Value.State == "streaming" && (h.Name == leader || h.Value.Follows == leader) {
				streaming++
			}
		}
		return streaming == nodes
	})
	return leader
}

// awaitCaughtUp waits until a node of a standby cluster has replayed up to the current WAL position
// of the source cluster's primary.
func (c *cluster) awaitCaughtUp(node string, of *cluster, primary string) {
	c.t.Helper()
	ctx := c.waitCtx()
	end, err := of.Query(ctx, primary, "SELECT pg_current_wal_flush_lsn()::text")
	require.NoError(c.t, err)
	require.Eventually(c.t, func() bool {
		rows, err := c.Query(ctx, node, "SELECT (pg_last_wal_replay_lsn() >= '"+end[0]+"')::text")
		return err == nil && rows[0] == "true"
	}, waitTimeout, ttl/50, "%s did not reach %s", node, end[0])
}

// demote turns the cluster into a standby cluster of another one.
func (c *cluster) demote(source *cluster) {
	c.t.Helper()
	hosts := strings.Join(source.Addresses(), ",")
	// The primary gives the other cluster a fixed 1.5 s to flush a marker, and otherwise refuses
	// without stopping. A busy host can take longer, so only this refusal is retried.
	require.NoError(c.t, testbed.Until(c.waitCtx(), pollInterval, "the demotion", func(ctx context.Context) error {
		_, err := c.Command(ctx, "demote-cluster", "--hosts", hosts, "--yes")
		if err != nil && !strings.Contains(err.Error(), "target standby did not flush") {
			return testbed.FinalError{Err: err}
		}
		return err
	}))
}

// TestStandbyCluster verifies that a standby cluster survives the failure of its own leader and
// follows its source through a switchover and a failover. After promotion it must have every row.
func TestStandbyCluster(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	site := startStandby(c, "d", "e", "f")
	leader := site.awaitFollowing(3)
	_, err := site.Query(site.waitCtx(), leader, "CREATE TABLE nonsense ()")
	require.ErrorContains(t, err, "read-only", "the standby cluster accepted a write")

	require.NoError(t, site.KillNode(leader))
	next := site.awaitFollowing(2, leader)
	require.NoError(t, site.StartNode(leader))
	require.Equal(t, next, site.awaitFollowing(3))

	c.command("switchover", "--to", "b", "--yes")()
	c.awaitHealthy("b")
	site.awaitFollowing(3)
	require.NoError(t, c.KillNode("b"))
	primary := c.awaitLeader("b")
	c.awaitWrites()
	next = site.awaitFollowing(3)
	out, err := site.Command(site.waitCtx(), "list")
	require.NoError(t, err)
	require.Contains(t, out, "standby cluster")

	c.stopWriters()
	site.awaitCaughtUp(next, c, primary)
	out, err = site.Command(site.waitCtx(), "promote-cluster", "--yes")
	require.NoError(t, err, out)
	require.Contains(t, out, "done: ")
	promoted := site.awaitHealthy("")
	require.NoError(t, c.ledger.Close())
	report, err := workload.Check(site.waitCtx(), workload.CheckConfig{Ledger: c.path, Target: site.Target(), Primary: promoted, CatchUp: waitTimeout})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictOK, report.Verdict(), "%+v", report)
	require.Positive(t, report.Acknowledged)
	_, err = site.Query(site.waitCtx(), promoted, "CREATE TABLE own (id int)")
	require.NoError(t, err)
	out, err = site.Command(site.waitCtx(), "promote-cluster", "--yes", "-o", "json")
	require.NoError(t, err)
	require.Contains(t, out, `"changed": false`)
}

// TestSitesSwapRoles demotes a cluster and promotes its standby cluster. The demotion is refused
// while the standby cluster is not receiving WAL. No row is lost and no node is re-cloned.
func TestSitesSwapRoles(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := startAs(t, testbed.ClusterConfig{Timing: testbed.TolerantTiming()}, "etcd", 2)
	site := startStandby(c, "d", "e")
	hosts := strings.Join(site.Addresses(), ",")

	// The primary must keep running while the standby cluster is not receiving WAL.
	receiver, err := site.Process(site.awaitFollowing(2), "receiver")
	require.NoError(t, err)
	require.NoError(t, receiver.Signal(syscall.SIGSTOP))
	c.awaitWrites()
	out, err := c.Command(c.waitCtx(), "demote-cluster", "--hosts", hosts, "--yes")
	require.NoError(t, receiver.Signal(syscall.SIGCONT))
	require.Error(t, err, out)
	require.Contains(t, err.Error(), "the other cluster")
	c.awaitWrites()
	site.awaitCaughtUp(site.awaitFollowing(2), c, "a") // the records may predate the suspension

	c.demote(site)
	out, err = site.Command(site.waitCtx(), "promote-cluster", "--yes")
	require.NoError(t, err, out)
	promoted := site.awaitHealthy("")
	c.awaitFollowing(2)
	c.requireNotCopied("a", "b")
	out, err = c.Command(c.waitCtx(), "history", "--output", "json")
	require.NoError(t, err, out)
	require.Contains(t, out, `"cause": "created"`, "the demotion has erased the history")

	c.stopWriters()
	require.NoError(t, c.ledger.Close())
	report, err := workload.Check(site.waitCtx(), workload.CheckConfig{Ledger: c.path, Target: site.Target(), Primary: promoted, CatchUp: waitTimeout})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictOK, report.Verdict(), "%+v", report)
	_, err = site.Query(site.waitCtx(), promoted, "CREATE TABLE own AS SELECT 7 AS id")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		rows, err := c.Query(c.waitCtx(), "a", "SELECT id::text FROM own")
		return err == nil && len(rows) == 1 && rows[0] == "7"
	}, waitTimeout, ttl/50, "the old primary is not replicating")
}

// TestSitesWithWitnessesSwapRoles swaps the roles of two clusters that each have a witness, and
// swaps them back. The witness must then acknowledge commits on its own, and no row may be lost.
func TestSitesWithWitnessesSwapRoles(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startAs(t, testbed.ClusterConfig{Timing: testbed.TolerantTiming(), Witnesses: []string{"c"}}, "etcd", 3)
	site := startStandby(c, "d", "e", "w")
	swap := func(from, to *cluster) (primary string) {
		from.demote(to)
		out, err := to.Command(to.waitCtx(), "promote-cluster", "--yes")
		require.NoError(t, err, out)
		primary = to.awaitHealthy("")
		from.awaitFollowing(3)
		return primary
	}
	c.awaitWrites()
	_, err := site.Query(site.waitCtx(), swap(c, site), "CREATE TABLE own AS SELECT 7 AS id")
	require.NoError(t, err)
	primary := swap(site, c)
	rows, err := c.Query(c.waitCtx(), primary, "SELECT id::text FROM own")
	require.NoError(t, err)
	require.Equal(t, []string{"7"}, rows)

	require.NoError(t, c.KillNode(c.other(primary, "c")))
	c.awaitWrites()
	c.stopWriters()
	site.awaitCaughtUp(site.awaitFollowing(3), c, primary)
	out, err := site.Command(site.waitCtx(), "promote-cluster", "--yes")
	require.NoError(t, err, out)
	promoted := site.awaitHealthy("")
	require.NoError(t, c.ledger.Close())
	report, err := workload.Check(site.waitCtx(), workload.CheckConfig{Ledger: c.path, Target: site.Target(), Primary: promoted, CatchUp: waitTimeout})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictOK, report.Verdict(), "%+v", report)
	require.Positive(t, report.Acknowledged)
}
