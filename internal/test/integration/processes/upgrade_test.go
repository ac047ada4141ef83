package processes_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// released lists the commits, oldest first, whose clusters and binaries all later versions must
// remain compatible with.
var released = []string{"d5be1ef", "6b01107", "65c80fde", "a6dac857", "0c4a4dee", "d38a32e7", "bd004cca"}

// TestUpgrade performs a rolling upgrade of a cluster created by a released version while clients
// write, and downgrades one node again. No commit may be lost, and no node may be re-cloned or
// rewound.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, commit := range released {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			before := testbed.BuildRelease(t, commit)
			t.Run("etcd", func(t *testing.T) { upgradeFrom(t, before, "etcd", commit != released[0]) })
			if commit == released[len(released)-1] {
				t.Run("zookeeper", func(t *testing.T) { upgradeFrom(t, before, "zookeeper", true) })
			}
		})
	}
}

// upgradeFrom runs the upgrade test from the given binary. readsPause is false for the first
// release, which cannot read the pause flag that is written for Patroni's tools.
func upgradeFrom(t *testing.T, before, store string, readsPause bool) {
	t.Helper()
	after := program(t)
	c := startWith(t, before, nil, store, 3)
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

	// Downgrade the leader in maintenance mode. The pause flag for Patroni's tools is published
	// only while every node can read it.
	c.moveTo("b")
	_, err := c.Command(c.waitCtx(), "maintenance", "enable", "--wait")
	require.NoError(t, err)
	c.awaitRecords("config to show maintenance", func(now record.Cluster) bool { return now.Config.Value.Pause })
	change("b", before)
	c.awaitRecords("the pause flag to be set only if every node can read it", func(now record.Cluster) bool { return now.Maintenance.On() && now.Config.Value.Pause == readsPause })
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
