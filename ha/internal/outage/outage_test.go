package outage_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/outage"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

func second(n int) time.Time { return time.Unix(int64(1000+n), 0).UTC() }

// node is the node b, which observes once a second. The leader of term 1 is a.
type node struct {
	outage.Tracker

	now     int
	server  pg.Status
	promise uint64
	records stored.Cluster
	cutOff  bool // from the store
	delay   int  // the seconds that a read of the store takes
}

func newStandby() *node {
	n := &node{promise: 1, server: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Received: 1}}
	n.publish(0)
	return n
}

// publish writes the status of a serving leader whose clock shows the given second.
func (n *node) publish(at int) {
	n.records.Status.Revision++
	n.records.Status.Value = stored.Status{Term: 1, Leader: "a", Gate: "open"}
	n.records.Replics.Value.Sampled = second(at)
}

// pass observes for some seconds, in each of which the standby receives the given amount of WAL.
func (n *node) pass(seconds int, wal pg.LSN) {
	for range seconds {
		n.now++
		n.server.Received += wal
		view := outage.View{Wall: second(n.now), Name: "b", Server: n.server, Sampled: second(n.now - n.delay), PromisedTerm: n.promise, Records: &n.records}
		if n.cutOff {
			view.Records = nil
		}
		n.Observe(view)
	}
}

func (n *node) block(why string) {
	n.Blocked(why, second(n.now), timing.Timing{Request: 4 * time.Second, Observe: time.Second})
}

func TestLastWriteOfAnotherNode(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		events func(*node)
		want   int
	}{
		"the standby receives WAL":     {func(n *node) { n.pass(5, 1) }, 5},
		"it does so without the store": {func(n *node) { n.pass(1, 1); n.cutOff = true; n.pass(60, 1) }, 61},
		"the store times out":          {func(n *node) { n.pass(5, 1); n.cutOff, n.delay = true, 2; n.now += 2; n.pass(1, 1) }, 6},
		"every host has restarted":     {func(n *node) { n.now = 100 }, 0},
		"the standby has no stream":    {func(n *node) { n.pass(5, 0); n.publish(5) }, 5},
		"the leader's clock is behind": {func(n *node) { n.pass(5, 0); n.publish(-3600) }, 5},
		"the leader's clock is ahead":  {func(n *node) { n.pass(5, 0); n.publish(3600) }, 6},
		"it catches up from a voter":   {func(n *node) { n.pass(5, 1); n.promise = 2; n.pass(5, 1) }, 5},
		"the primary shuts down": {func(n *node) {
			n.pass(5, 1)
			n.records.SwitchoverState.Value = record.SwitchoverStopping
			n.pass(5, 1)
		}, 5},
		"the primary reports a stall": {func(n *node) {
			n.pass(5, 1)
			n.publish(6)
			n.records.Status.Value.Outages = stored.Outages{{From: second(4)}}
			n.pass(5, 1)
		}, 5},
		"its new agent has published": {func(n *node) {
			n.pass(5, 0)
			n.publish(5)
			n.records.Status.Value.Leader = "b"
		}, 0},
		"a winner has never served": {func(n *node) {
			n.pass(5, 1)
			n.publish(6)
			n.records.Status.Value.Gate = "closed"
		}, 5},
	} {
		n := newStandby()
		test.events(n)
		n.pass(20, 0)
		require.Zero(t, n.Own(), name)
		ended, ends := n.Committed(second(n.now))
		require.True(t, ends, name)
		require.Equal(t, stored.Outage{From: second(test.want), To: second(n.now)}, ended, name)
	}
}

func TestOwnOutage(t *testing.T) {
	t.Parallel()
	n := newStandby()
	n.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true}
	n.pass(30, 0)
	_, ends := n.Committed(second(30))
	require.False(t, ends, "an agent that finds its primary serving has ended no outage")

	n.block("the cause")
	n.block("a consequence")
	require.Equal(t, stored.Outage{From: second(30), Why: "the cause"}, n.Own())
	n.Stops("no lease")
	n.Stops("a consequence")
	n.publish(31)
	n.records.Status.Value.Leader = "b"
	n.pass(10, 0)
	require.Equal(t, stored.Outage{From: second(30), Why: "no lease"}, n.Own(), "its own status is no later write")

	successor := newStandby()
	successor.records.Members = []stored.Host{{Name: "c", Value: stored.Member{Outage: n.Own()}}}
	successor.pass(1, 0)
	require.Equal(t, "no lease", successor.Lasting().Why)

	n.publish(40)
	n.pass(1, 0)
	require.Zero(t, n.Own(), "another node has written")
}

func TestPrimaryWithoutAgent(t *testing.T) {
	t.Parallel()
	for waiting, want := range map[uint64]int{0: 30, 700: 0} {
		n := newStandby()
		n.now = 29
		n.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, WaitingCommit: waiting}
		n.pass(1, 0)
		n.block("stalled")
		n.block("stalled")
		n.pass(5, 0)
		require.Equal(t, second(want), n.Lasting().From, "waiting commit %d", waiting)
	}
}

func TestPausedAgent(t *testing.T) {
	t.Parallel()
	var n node
	n.Committed(second(0))
	n.now = 60
	n.block("timeout")
	_, ends := n.Committed(second(60))
	require.False(t, ends)

	n.now = 64
	n.block("timeout")
	_, ends = n.Committed(second(65))
	require.True(t, ends, "the agent has waited for its server")
}

func TestNewClusterHasNoOutage(t *testing.T) {
	t.Parallel()
	var tracker outage.Tracker
	tracker.Blocked("starting", second(0), timing.Timing{})
	_, ends := tracker.Committed(second(1))
	require.False(t, ends)
}
