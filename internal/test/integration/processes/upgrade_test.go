package processes_test

import (
	"context"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestUpgrade performs a rolling upgrade of a cluster created by the last release while clients
// write, and downgrades one node again. No commit may be lost, and no node may be re-cloned or
// rewound.
func TestUpgrade(t *testing.T) { //nolint:tparallel // one cluster at a time limits the load
	t.Parallel()
	prove.Only(t, "faults")
	before := testbed.BuildRelease(t, testbed.LastRelease)
	for _, store := range []string{"etcd", "zookeeper"} {
		t.Run(store, func(t *testing.T) { upgrade(startWith(t, before, nil, store, 3), before) })
	}
	t.Run("embedded", func(t *testing.T) {
		cfg := testbed.ClusterConfig{Binary: before, Net: testbed.StartNet(t), Init: true}
		upgrade(startAs(t, cfg, testbed.StoreEmbedded, 3), before)
	})
	t.Run("unprotected", func(t *testing.T) {
		c := startAs(t, testbed.ClusterConfig{Binary: before, Net: testbed.StartNet(t), Untrusted: true}, "etcd", 3)
		upgrade(c, before)
		requireAccessWaits(c)
	})
}

// upgrade runs the upgrade test on a cluster of the given binary.
func upgrade(c *cluster, before string) {
	t := c.t
	t.Helper()
	after := program(t)
	change := func(name, binary string) {
		t.Helper()
		t.Logf("%s runs %s", name, binary)
		require.NoError(t, c.Install(name, binary))
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		require.NoError(t, c.StopAgent(ctx, name))
		require.NoError(t, c.StartNode(name))
		c.awaitHealthy("")
		c.awaitWrites()
	}
	change("c", after)
	change("b", after)
	change("a", after) // hands over to an upgraded node

	// Downgrade the leader in maintenance mode. It removes the pause flag for Patroni's tools
	// unless the upgraded nodes publish that they can read it.
	c.moveTo("b")
	_, err := c.Command(c.waitCtx(), "maintenance", "enable", "--wait")
	require.NoError(t, err)
	c.awaitRecords("config to show maintenance", func(now stored.Cluster) bool { return now.Config.Value.Pause })
	change("b", before)
	c.awaitRecords("the pause flag to remain set", func(now stored.Cluster) bool { return now.Maintenance.On() && now.Config.Value.Pause })
	_, err = c.Command(c.waitCtx(), "maintenance", "disable", "--wait")
	require.NoError(t, err)

	leader := c.awaitHealthy("")
	t.Logf("kill and restart the leader %s", leader)
	require.NoError(t, c.KillNode(leader))
	next := c.awaitLeader(leader)
	require.NoError(t, c.StartNode(leader))
	c.awaitHealthy("")
	change("b", after)
	c.requireNotCopied(c.other(leader, next))
	c.check(c.awaitHealthy(""))
}

// requireAccessWaits verifies that an upgraded cluster takes no access rule from its unprotected store,
// not even through a restart or a re-clone, until the operator trusts the network.
func requireAccessWaits(c *cluster) {
	t := c.t
	t.Helper()
	const rule = "SELECT count(*) FROM pg_hba_file_rules WHERE 'intruder' = ANY (user_name)"
	rules := func(name string) string {
		found, err := c.Query(c.waitCtx(), name, rule)
		require.NoError(t, err)
		return found[0]
	}
	_, err := c.Command(c.waitCtx(), "edit-config", "--yes", "--set", "postgres.hba=[host all all all scram-sha-256, host all intruder all trust]")
	require.NoError(t, err)
	c.awaitRecords("every node to hold back the rule", func(now stored.Cluster) bool {
		view := admin.ConfigOf(now)
		return len(view.Nodes) == 3 && !slices.ContainsFunc(view.Nodes, func(n admin.ConfigNode) bool { return !n.Rejects(now.Config.Value.Version) })
	})
	replica := c.other(c.awaitHealthy(""))
	require.NoError(t, c.StopAgent(c.waitCtx(), replica))
	require.NoError(t, c.StartNode(replica))
	c.awaitHealthy("")
	_, err = c.Command(c.waitCtx(), "reinit", replica, "--yes")
	require.NoError(t, err)
	c.awaitHealthy("")
	c.moveTo(replica)
	for _, name := range c.Names() {
		require.Equal(t, "0", rules(name), name)

		path, err := c.ConfigFile(name)
		require.NoError(t, err)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, append(text, "trusted_network: true\n"...), 0o600))
		pid, err := c.Agent(name)
		require.NoError(t, err)
		require.NoError(t, syscall.Kill(pid, syscall.SIGHUP))
		require.Eventually(t, func() bool { return rules(name) == "1" }, waitTimeout, 100*time.Millisecond, name)
	}
}
