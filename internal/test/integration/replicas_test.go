package integration_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// awaitUpstream waits until a node streams from the given upstream node.
func (c *cluster) awaitUpstream(name, from string) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		status, err := c.nodes[name].controller.Status(c.t.Context())
		return err == nil && status.Streams() && status.Receiver.Port == c.nodes[from].port
	}, time.Minute, timing.Observe/3, "%s is not streaming from %s", name, from)
}

// cloneSources records the nodes that each node has cloned from.
type cloneSources struct {
	mu   sync.Mutex
	from map[string][]string
}

func (s *cloneSources) watch(c *cluster, names ...string) {
	s.from = map[string][]string{}
	for _, name := range names {
		c.events[name] = ha.Events{Rejoin: func(info ha.RejoinInfo) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if info.Action != "follow" {
				s.from[name] = append(s.from[name], info.From)
			}
		}}
	}
}

func (s *cloneSources) of(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.from[name]
}

// slot returns the restart_lsn of a replication slot, or "" if the slot does not exist.
func (c *cluster) slot(node, name string) string {
	c.t.Helper()
	var from string
	err := c.sql(node, "SELECT coalesce(max(restart_lsn::text), '') FROM pg_replication_slots WHERE slot_name = '"+name+"'", &from)
	require.NoError(c.t, err)
	return from
}

func (c *cluster) awaitSlot(node, name string, there bool) {
	c.t.Helper()
	require.Eventually(c.t, func() bool { return (c.slot(node, name) != "") == there }, time.Minute, timing.Observe/3,
		"slot %s on %s: want exists=%t", name, node, there)
}

// consumeUntilSynchronized advances a logical slot, as its consumer would. A standby's copy is temporary,
// and is lost in a failover, until the slot has passed the point at which the standby was cloned.
func (c *cluster) consumeUntilSynchronized(slot, primary string, standbys ...string) {
	c.t.Helper()
	require.EventuallyWithT(c.t, func(t *assert.CollectT) {
		require.NoError(t, c.sql(primary, "SELECT pg_log_standby_snapshot()"))
		require.NoError(t, c.sql(primary, "SELECT pg_replication_slot_advance('"+slot+"', pg_current_wal_flush_lsn())"))
		for _, name := range standbys {
			var temporary bool
			require.NoError(t, c.sql(name, "SELECT temporary FROM pg_replication_slots WHERE slot_name = '"+slot+"'", &temporary))
			require.False(t, temporary, "the slot on %s", name)
		}
	}, time.Minute, timing.Observe/3)
}

// TestCascadingReplicaAndPermanentSlots verifies that new nodes clone from a replica tagged
// clonefrom. A node tagged replicatefrom streams from that replica, stays out of the quorum, and
// switches to a surviving node when its source fails. Physical slots survive a failover.
func TestCascadingReplicaAndPermanentSlots(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := newCluster(t, "a", "b", "c", "d")
	slots, err := ha.ParseSlots(map[string]string{"receiver": "physical", "changes": "logical postgres test_decoding"})
	require.NoError(t, err)
	tags := map[string]record.Tags{"b": {CloneFrom: true}, "d": {ReplicateFrom: "b"}}
	var copied cloneSources
	copied.watch(c, "c", "d")
	start := func(name string) {
		c.configure[name] = func(cfg *ha.NodeConfig) { cfg.Tags = tags[name] }
		c.start(name, name == "a")
		require.NoError(t, c.nodes[name].node.Reconfigure(ha.Settings{Tags: tags[name], Slots: slots}))
	}
	start("a")
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	start("b")
	c.await("one quorum member", healthy("a", 2, quorum.ModeQuorum))

	t.Log("new nodes clone from the clonefrom replica, and one of them streams from it")
	start("c")
	start("d")
	c.awaitUpstream("d", "b")
	c.awaitUpstream("c", "a")
	require.Equal(t, []string{"b"}, copied.of("c"))
	require.Equal(t, []string{"b"}, copied.of("d"))
	counted := func(r stored.Cluster) bool {
		d, there := r.Member("d")
		return there && d.State == "streaming" && d.Follows == "b" && d.Why == "" && len(r.Quorum.Value.Members) == 2 && len(r.QuorumMembers) == 2
	}
	r := c.await("a quorum without the cascading node", counted)
	for _, m := range r.Quorum.Value.D() {
		require.NotEqual(t, "d", m.Node)
	}

	t.Log("permanent slots: physical slots on all nodes, logical slots on the primary")
	var synchronized bool // to the primary's own standbys
	require.NoError(t, c.sql("a", "SELECT current_setting('server_version_num')::int >= 170000", &synchronized))
	for _, name := range []string{"a", "b", "c", "d"} {
		c.awaitSlot(name, "receiver", true)
		c.awaitSlot(name, "changes", name == "a" || synchronized && name != "d")
	}
	if synchronized {
		c.consumeUntilSynchronized("changes", "a", "b", "c")
	}
	require.NoError(t, c.sql("a", "CREATE TABLE t (i int)"))
	var read string
	require.NoError(t, c.sql("a", "SELECT pg_current_wal_flush_lsn()::text", &read))
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (1)"))

	t.Log("stop the source: the cascading replica switches to the primary without a re-clone")
	c.shutDown("b", ha.ExitStop)
	c.awaitUpstream("d", "a")
	c.await("d to report the fallback", func(r stored.Cluster) bool {
		d, _ := r.Member("d")
		return d.Follows == "a" && d.Why == "b has not published its status; streaming from a"
	})

	t.Log("stop the primary too: the cascading replica neither votes nor becomes the leader")
	c.shutDown("a", ha.ExitStop)
	start("b")
	r = c.await("another primary", func(r stored.Cluster) bool {
		return r.Leader.Held() && r.Leader.Holder != "a" && r.Status.Value.Leader == r.Leader.Holder && r.Status.Value.Gate == "open"
	})
	leader := r.Leader.Holder
	require.NotEqual(t, "d", leader)
	c.awaitUpstream("d", "b")
	require.NoError(t, c.sql(leader, "INSERT INTO t VALUES (2)"))
	from, err := pg.ParseLSN(c.slot(leader, "receiver"))
	require.NoError(t, err)
	wanted, err := pg.ParseLSN(read)
	require.NoError(t, err)
	require.LessOrEqual(t, from, wanted, "a WAL receiver at this position should be able to resume")

	start("a")
	c.await("a healthy cluster", func(r stored.Cluster) bool { return r.Leader.Holder == leader && counted(r) })
	c.awaitSlot(leader, "changes", synchronized) // A slot that was created again would hide a gap from its consumer.
	c.awaitSlot("a", "changes", synchronized)
	require.Len(t, copied.of("d"), 1, "d should be cloned only once")
	var rows int
	require.Eventually(t, func() bool { return c.sql("d", "SELECT count(*) FROM t", &rows) == nil && rows == 2 }, time.Minute, timing.Observe/3)
}
