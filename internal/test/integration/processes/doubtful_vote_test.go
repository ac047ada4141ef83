package processes_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestPowerFailureLosesRecentWAL simulates a power failure on all nodes in which the primary's disk
// loses its most recently flushed data. The primary boots first and must wait for the other nodes,
// whose disks are intact.
func TestPowerFailureLosesRecentWAL(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	c.awaitWrites()
	restore := c.snapshot("a")
	c.awaitWrites()
	for _, name := range c.Names() {
		require.NoError(t, c.KillNode(name))
	}
	restore()
	require.NoError(t, c.StartNode("a"))
	c.requireNoCommitsFor(4 * ttl) // long enough to be elected if its own vote sufficed
	require.NoError(t, c.StartNode("b"))
	require.NoError(t, c.StartNode("c"))
	c.check(c.awaitHealthy(""))
}

// snapshot copies the disk of a running node. Call restore while the node is stopped to roll its
// disk back.
func (c *cluster) snapshot(name string) (restore func()) {
	c.t.Helper()
	config, err := c.ConfigFile(name)
	require.NoError(c.t, err)
	disk, snapshot := filepath.Dir(config), filepath.Join(c.t.TempDir(), "snapshot")
	require.NoError(c.t, c.FreezeNode(name))
	err = copyAll(disk, snapshot)
	require.NoError(c.t, c.ThawNode(name))
	require.NoError(c.t, err)
	return func() {
		require.NoError(c.t, os.RemoveAll(disk))
		require.NoError(c.t, copyAll(snapshot, disk))
	}
}

// TestKilledPrimaryWaitsForSecondNode verifies that a primary whose processes were killed is not
// elected by its own vote alone, even if its host has not rebooted. Its disk may have lost WAL, so
// the election needs the vote of a second node.
func TestKilledPrimaryWaitsForSecondNode(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	for _, name := range c.Names() {
		require.NoError(t, c.KillNode(name))
	}
	require.NoError(t, c.StartNode("a"))
	c.awaitRecords("the vote of a", func(r stored.Cluster) bool {
		return !r.Leader.Held() && r.Failover.Value.Open() && len(r.ValidVotes()) == 1
	})
	ctx := c.waitCtx()
	require.Never(t, func() bool {
		r, err := c.Records(ctx)
		return err == nil && r.Leader.Held()
	}, 4*ttl, ttl/10, "a was elected by its own doubtful vote")
	require.NoError(t, c.StartNode("b"))
	c.awaitLeader()
	require.NoError(t, c.StartNode("c"))
	c.check(c.awaitHealthy(""))
}

// TestAllDisksRolledBack rolls all hosts back to earlier snapshots while the store keeps its
// current records, so that no node has the recorded data. An operator forces a failover, and the
// command reports the possible data loss.
func TestAllDisksRolledBack(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	c.stopWriters()
	c.superuser("a", "CREATE TABLE kept AS SELECT 1 AS id")
	disks, copies := map[string]string{}, t.TempDir()
	for _, name := range c.Names() {
		require.NoError(t, c.KillNode(name))
		config, err := c.ConfigFile(name)
		require.NoError(t, err)
		disks[name] = filepath.Dir(config)
		require.NoError(t, copyAll(disks[name], filepath.Join(copies, name)))
	}
	require.NoError(t, c.Start())
	leader := c.awaitHealthy("")
	before, err := c.Query(c.waitCtx(), leader, "SELECT pg_current_wal_flush_lsn()")
	require.NoError(t, err)
	end, err := pg.ParseLSN(before[0])
	require.NoError(t, err)
	c.superuser(leader, "CREATE TABLE mistake AS SELECT generate_series(1, 100000)")
	c.awaitRecords("the store to record later positions for all nodes", func(r stored.Cluster) bool {
		return !slices.ContainsFunc(r.Quorum.Value.D(), func(m quorum.Member) bool { return r.Replics.Value.Seen[m.String()].LSN <= end })
	})
	for _, name := range c.Names() {
		require.NoError(t, c.KillNode(name))
		require.NoError(t, os.RemoveAll(disks[name]))
		require.NoError(t, copyAll(filepath.Join(copies, name), disks[name]))
	}
	require.NoError(t, c.Start())
	c.forceFailoverTo("b")
	rows, err := c.Query(c.waitCtx(), "b", "SELECT (to_regclass('mistake') IS NULL AND EXISTS (SELECT FROM kept))::text")
	require.NoError(t, err)
	require.Equal(t, []string{"true"}, rows)
}

// TestStateOfTheOnlyNodeIsLost covers a single node whose data is intact but whose agent state is
// lost, so that nothing identifies the data as the recorded incarnation.
func TestStateOfTheOnlyNodeIsLost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 1)
	c.awaitWrites()
	require.NoError(t, c.KillNode("a"))
	require.NoError(t, c.LoseDisk("a", false))
	require.NoError(t, c.StartNode("a"))
	c.forceFailoverTo("a")
	c.check("a")
}

// forceFailoverTo follows the advice of `pghad why` to promote a node when no node has the recorded
// data.
func (c *cluster) forceFailoverTo(name string) {
	c.t.Helper()
	var why string
	require.Eventually(c.t, func() bool {
		var err error
		why, err = c.Command(c.waitCtx(), "why")
		return err == nil && strings.Contains(why, "No node has the recorded data") && strings.Contains(why, name+" up to")
	}, waitTimeout, ttl/10)
	require.Contains(c.t, why, "pghad failover --allow-data-loss --to ")
	_, err := c.Command(c.waitCtx(), "failover", "--yes", "--to", name)
	requireRefused(c.t, err)
	require.ErrorContains(c.t, err, "--allow-data-loss")
	require.Regexp(c.t, `candidate +`+name+` `, err.Error())
	_, err = c.Command(c.waitCtx(), "failover", "--yes", "--allow-data-loss", "--to", name)
	require.NoError(c.t, err)
	c.awaitHealthy(name)
	c.requireForcedTerm(name)
}
