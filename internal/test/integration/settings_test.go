package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestChangeModeAtRuntime verifies that the primary, and only the primary, records and applies a
// new replication mode in either direction, and that commits continue.
func TestChangeModeAtRuntime(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := newCluster(t, "a", "b", "c")
	updates := make(chan ha.ConfigInfo, 100)
	c.events["b"] = ha.Events{Config: func(info ha.ConfigInfo) { updates <- info }}
	c.start("a", true)
	c.start("b", false)
	c.start("c", false)
	before := c.await("a quorum of three", healthy("a", 3, quorum.ModeQuorum))
	require.Equal(t, quorum.ModeQuorum, before.Quorum.Value.Mode)
	require.NoError(t, c.sql("a", "CREATE TABLE t (n int)"))

	for _, name := range []string{"a", "b", "c"} {
		require.NoError(t, c.nodes[name].node.Reconfigure(ha.Settings{
			Mode: quorum.ModeAsync, Priority: 2, Config: &record.ConfigState{Version: 1, Pending: []string{"timing.ttl"}},
		}))
	}
	c.await("mode async", func(r stored.Cluster) bool {
		a, _ := r.Member("a")
		return healthy("a", 3, quorum.ModeAsync)(r) && a.Priority == 2 && a.Config != nil && a.Config.Version == 1
	})
	var names string
	require.Eventually(t, func() bool {
		return c.sql("a", "SHOW synchronous_standby_names", &names) == nil && names == ""
	}, time.Minute, 50*time.Millisecond)
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (1)"))

	for _, name := range []string{"a", "b", "c"} {
		require.NoError(t, c.nodes[name].node.Reconfigure(ha.Settings{Mode: quorum.ModeQuorum}))
	}
	c.await("mode quorum", healthy("a", 3, quorum.ModeQuorum))
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (2)"))

	for _, name := range []string{"a", "b", "c"} {
		require.NoError(t, c.nodes[name].node.Reconfigure(ha.Settings{Mode: quorum.ModeSync}))
	}
	now := c.await("mode sync, with one quorum member that has registered itself", func(r stored.Cluster) bool {
		recorded := r.Quorum.Value
		return recorded.Mode == quorum.ModeSync && len(recorded.Members) == 1 && recorded.K == 1 && r.SyncReplica.Holder == recorded.Members[0].Node
	})
	require.Eventually(t, func() bool {
		return c.sql("a", "SHOW synchronous_standby_names", &names) == nil && names == now.Quorum.Value.Setting().String()
	}, time.Minute, 50*time.Millisecond)
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (3)"))

	for _, name := range []string{"a", "b", "c"} {
		require.NoError(t, c.nodes[name].node.Reconfigure(ha.Settings{Mode: quorum.ModeQuorum}))
	}
	c.await("mode quorum again", healthy("a", 3, quorum.ModeQuorum))
	require.Error(t, c.nodes["a"].node.Reconfigure(ha.Settings{Mode: "some"}))
	require.Error(t, c.nodes["a"].node.Reconfigure(ha.Settings{Exit: "soon"}))

	require.Zero(t, receive(t, "the first settings", updates).Record.Value.Version, "the initial record has no settings, with or without a maintenance flag")
	_, err := dcs.Put(t.Context(), c.nodes["a"].store, c.keys.Config(), []byte(`{"format":1,"version":1,"values":{"mode":"async"}}`))
	require.NoError(t, err)
	info := receive(t, "the new settings", updates)
	for info.Err == nil && info.Record.Value.Version == 0 { // a record without settings, written for Patroni's tools
		info = receive(t, "the new settings", updates)
	}
	require.NoError(t, info.Err)
	require.EqualValues(t, 1, info.Record.Value.Version)
	_, err = dcs.Put(t.Context(), c.nodes["a"].store, c.keys.Config(), []byte(`{"format":2}`))
	require.NoError(t, err)
	info = receive(t, "the next settings", updates)
	require.ErrorIs(t, info.Err, stored.ErrNewer)
	c.await("the cluster to stay healthy despite an unreadable record", healthy("a", 3, quorum.ModeQuorum))
}
