package processes_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// configure changes the cluster-wide configuration, and waits until all nodes have applied it.
func (c *cluster) configure(setting string) {
	c.t.Helper()
	out, err := c.Command(c.waitCtx(), "edit-config", "--set", setting, "--yes", "--wait")
	require.NoError(c.t, err, out)
}

// useWAL switches through several WAL segments on a primary and runs a checkpoint to remove the
// unneeded ones.
func (c *cluster) useWAL(primary string) {
	c.t.Helper()
	for range 4 {
		c.awaitWrites()
		c.superuser(primary, "SELECT pg_switch_wal()")
	}
	c.awaitWrites()
	c.superuser(primary, "CHECKPOINT")
}

// resetTraces records the current state of every node's data as the baseline for requireNotCopied.
func (c *cluster) resetTraces() {
	c.t.Helper()
	for _, name := range c.Names() {
		var err error
		c.traces[name], err = c.Traces(name)
		require.NoError(c.t, err)
	}
}

// TestStandbyClusterSlot verifies that the source cluster's slot retains WAL for a stopped standby
// cluster, even across a failover. If the slot is missing, the standby cluster waits and reports
// the problem. If the WAL has been removed, it re-clones.
func TestStandbyClusterSlot(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 2)
	site := startStandby(c, "d", "e")
	site.configure("standby_cluster.slot=site_b")
	site.awaitRecords("the standby leader to report the missing slot", func(r stored.Cluster) bool {
		source := r.Status.Value.Source
		return source != nil && !source.Streams && source.Trouble != ""
	})
	out, err := site.Command(site.waitCtx(), "why")
	require.NoError(t, err)
	require.Contains(t, strings.Join(strings.Fields(out), " "), c.Addresses()[0]+": replication slot site_b does not exist yet")
	c.configure("postgres.slots={site_b: physical}")
	site.awaitFollowing(2)
	site.resetTraces()
	site.requireNotCopied("d", "e")

	require.NoError(t, site.Stop(site.waitCtx()))
	c.useWAL("a")
	require.NoError(t, c.KillNode("a"))
	c.awaitRecords("a failover", func(r stored.Cluster) bool { return r.Leader.Holder == "b" })
	require.NoError(t, c.StartNode("a"))
	c.awaitHealthy("b")
	c.useWAL("b")
	held, err := c.Query(c.waitCtx(), "b", `SELECT (pg_wal_lsn_diff(redo_lsn, restart_lsn) > 5 * 16 * 1024 * 1024)::text
 FROM pg_control_checkpoint(), pg_replication_slots WHERE slot_name = 'site_b'`)
	require.NoError(t, err)
	require.Equal(t, []string{"true"}, held, "the slot should retain WAL that a checkpoint would have removed")
	require.NoError(t, site.Start())
	site.awaitFollowing(2)
	for _, name := range site.Names() {
		site.awaitCaughtUp(name, c, "b")
	}
	site.requireNotCopied("d", "e")

	require.NoError(t, site.Stop(site.waitCtx()))
	c.configure("postgres.parameters.max_slot_wal_keep_size=16MB")
	needed, err := c.Query(c.waitCtx(), "b", "SELECT right(pg_walfile_name(restart_lsn), 16) FROM pg_replication_slots WHERE slot_name = 'site_b'")
	require.NoError(t, err)
	for left, ctx := needed, c.waitCtx(); len(left) > 0; {
		c.useWAL("b")
		left, err = c.Query(ctx, "b", "SELECT name FROM pg_ls_waldir() WHERE name LIKE '%"+needed[0]+"'")
		require.NoError(t, err, "the WAL was not removed")
	}
	require.NoError(t, site.Start())
	leader := site.awaitFollowing(2) // without its WAL, a stream starts and fails immediately
	site.awaitCaughtUp(leader, c, "b")
	back, err := site.traces[leader].Comeback()
	require.NoError(t, err)
	require.True(t, back.Copied, "%s: %s", leader, back)
	config, err := site.ConfigFile(leader)
	require.NoError(t, err)
	kept, err := filepath.Glob(filepath.Join(filepath.Dir(config), "data.discarded-*", "PG_VERSION"))
	require.NoError(t, err)
	require.Len(t, kept, 1, "the standby leader should keep its old directory")
	c.check("b")
}
