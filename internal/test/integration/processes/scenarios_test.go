package processes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// kinds lists the stores for the scenarios that depend on the store. The scenario numbers in this
// file refer to the table in ha/hatest/testdata/plans/README.md.
var kinds = []string{"etcd", "zookeeper"}

// TestStoreAndPrimaryLost (scenario 18) verifies that no node takes over while the store is down,
// and that the failover completes when the store returns.
func TestStoreAndPrimaryLost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := start(t, kind, 3)
			require.NoError(t, c.store.Kill())
			require.NoError(t, c.KillNode("a"))
			c.requireNoCommitsFor(2 * ttl)
			require.NoError(t, c.store.Start(c.waitCtx()))
			leader := c.awaitLeader("a")
			c.awaitWrites()
			c.requireNotCopied(c.other("a", leader))
			require.NoError(t, c.StartNode("a"))
			c.awaitHealthy(leader)
			c.check(leader)
		})
	}
}

// TestStoreLost (scenario 19) verifies that a store outage has no effect while the replicas are up.
func TestStoreLost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := start(t, kind, 3)
			require.NoError(t, c.store.Kill())
			require.Never(t, func() bool { return c.postmaster("a") != c.servers["a"] }, 3*ttl, ttl/50, "the server of a was stopped")
			c.awaitWrites()
			require.NoError(t, c.store.Start(c.waitCtx()))
			c.awaitHealthy("a")
			c.requireNotRestarted("a", "b", "c")
			c.requireNotCopied("a", "b", "c")
			c.check("a")
		})
	}
}

// TestStoreAndReplicasLost (scenario 20) verifies that the primary is stopped when its lease has
// expired and no standby has promised to refrain from voting.
func TestStoreAndReplicasLost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	require.NoError(t, c.store.Kill())
	require.NoError(t, c.KillNode("b"))
	require.NoError(t, c.KillNode("c"))
	c.requireNoCommitsFor(2 * ttl)
	// The primary is suspended first, and stopped only after another TTL without confirmation.
	require.Eventually(t, func() bool { return c.postmaster("a") != c.servers["a"] }, waitTimeout, ttl/50, "the server of a was not stopped")
	require.NoError(t, c.store.Start(c.waitCtx()))
	require.NoError(t, c.StartNode("b"))
	require.NoError(t, c.StartNode("c"))
	leader := c.awaitHealthy("")
	c.check(leader)
}

// TestPrimaryLost (scenario 33) verifies that a failover neither rewinds nor restarts the other
// replica.
func TestPrimaryLost(t *testing.T) {
	t.Parallel()
	for _, kind := range prove.Size(kinds[:1], kinds) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := startAs(t, testbed.ClusterConfig{Timing: testbed.TolerantTiming()}, kind, 3)
			require.NoError(t, c.AwaitFastFailover(c.waitCtx()))
			require.NoError(t, c.KillNode("a"))
			leader := c.awaitLeader("a")
			c.awaitWrites()
			replica := c.other("a", leader)
			require.NoError(t, c.StartNode("a"))
			c.awaitHealthy(leader)
			c.requireNotCopied(replica)
			c.requireNotRestarted(replica, leader)
			c.check(leader)
		})
	}
}

// TestPrimaryLostOfTwo (scenario 31) verifies that the surviving node of two takes over, and
// accepts commits once another node acknowledges them.
func TestPrimaryLostOfTwo(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 2)
	require.NoError(t, c.KillNode("a"))
	c.awaitRecords("b to become the leader", func(r stored.Cluster) bool { return r.Leader.Holder == "b" })
	c.requireNoCommitsFor(ttl)
	require.NoError(t, c.StartNode("a"))
	c.awaitHealthy("b")
	c.check("b")
}

// TestAgentOfTheWinnerKilled (scenario 24) kills the election winner's agent during promotion.
// Either replica may become the primary, because a winner that has never served is an impaired voter.
// Only a server whose promotion had begun is stopped (see docs/protocol.md), and may need a copy.
func TestAgentOfTheWinnerKilled(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	require.NoError(t, c.KillNode("a"))
	var winner string
	c.awaitRecords("an election winner", func(r stored.Cluster) bool {
		winner = r.Leader.Holder
		return r.Leader.Held() && winner != "a"
	})
	require.NoError(t, c.KillAgent(winner))
	require.NoError(t, c.StartNode(winner))
	leader := c.awaitLeader("a")
	require.NoError(t, c.StartNode("a"))
	c.awaitHealthy(leader)
	pid, err := c.Postmaster(winner)
	require.NoError(t, err)
	if pid == c.servers[winner] {
		c.requireNotCopied(winner)
	}
	c.requireNotCopied(c.other("a", winner))
	c.check(leader)
}

// TestAllReplicasLost (scenarios 23 and 37) verifies that commits wait while all replicas are down
// and resume when they return.
func TestAllReplicasLost(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	require.NoError(t, c.KillNode("b"))
	c.awaitRecords("the quorum without b", func(r stored.Cluster) bool { return len(r.Quorum.Value.Members) == 1 })
	c.awaitWrites()
	require.NoError(t, c.KillNode("c"))
	c.requireNoCommitsFor(2 * ttl)
	require.NoError(t, c.StartNode("b"))
	require.NoError(t, c.StartNode("c"))
	c.awaitHealthy("a")
	c.requireNotRestarted("a")
	c.requireNotCopied("a", "b", "c")
	c.check("a")
}

// TestAgentOfAReplicaKilled (scenario 36) verifies that a replica leaves the quorum until its agent
// returns, and that its server keeps running.
func TestAgentOfAReplicaKilled(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	require.NoError(t, c.KillAgent("b"))
	c.awaitRecords("the quorum without b", func(r stored.Cluster) bool { return len(r.Quorum.Value.Members) == 1 })
	require.NoError(t, c.StartNode("b"))
	c.awaitHealthy("a")
	c.requireNotRestarted("a", "b", "c")
	c.check("a")
}

// TestReplayPaused (scenario 38) verifies that paused replay does not prevent a node from voting,
// and that the winner replays all its WAL.
func TestReplayPaused(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	c.superuser("b", "SELECT pg_wal_replay_pause()")
	c.superuser("c", "SELECT pg_wal_replay_pause()")
	c.awaitWrites()
	require.NoError(t, c.KillNode("a"))
	leader := c.awaitLeader("a")
	require.NoError(t, c.StartNode("a"))
	c.awaitHealthy(leader)
	c.requireNotCopied("b", "c")
	c.superuser(c.other("a", leader), "SELECT pg_wal_replay_resume()")
	c.check(leader)
}

// TestSwitchoverKill9 (scenario 57) kills the agent of the old primary or of the target in each
// phase of a switchover, and restarts it before or after its lease expires.
func TestSwitchoverKill9(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, tc := range []struct {
		phase  record.SwitchoverPhase
		victim string
		late   bool
	}{
		{record.SwitchoverPreparing, "a", false},
		{record.SwitchoverStopping, "a", false},
		{record.SwitchoverStopping, "a", true},
		{record.SwitchoverCommitted, "a", true},
		{record.SwitchoverCommitted, "b", false},
		{record.SwitchoverCommitted, "b", true},
	} {
		name := string(tc.phase) + "-" + tc.victim
		if tc.late {
			name += "-late"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, "etcd", 3)
			wait := c.command("switchover", "--to", "b", "--yes")
			defer wait()
			c.awaitRecords("phase "+string(tc.phase), func(r stored.Cluster) bool {
				return r.SwitchoverState.Value == tc.phase || r.SwitchoverState.Value == record.SwitchoverDone
			})
			require.NoError(t, c.KillAgent(tc.victim))
			if tc.late {
				c.awaitRecords("another node to become the leader", func(r stored.Cluster) bool { return r.Leader.Held() && r.Leader.Holder != tc.victim })
			}
			require.NoError(t, c.StartNode(tc.victim))
			c.awaitRecords("the end of the switchover", func(r stored.Cluster) bool { return !r.SwitchoverState.Value.Open() })
			leader := c.awaitHealthy("")
			c.requireNotCopied("c")
			c.check(leader)
		})
	}
}

// TestTargetLostAfterTheCommitPoint (scenario 2) kills the target of a committed switchover.
// Another node takes over, and the target rejoins as a replica.
func TestTargetLostAfterTheCommitPoint(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	wait := c.command("switchover", "--to", "b", "--yes")
	defer wait()
	c.awaitRecords("the commit point", func(r stored.Cluster) bool {
		return r.SwitchoverState.Value == record.SwitchoverCommitted || r.SwitchoverState.Value == record.SwitchoverDone
	})
	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	require.NoError(t, c.StartNode("b"))
	c.awaitHealthy(leader)
	c.check(leader)
}

// TestCascade (scenarios 11 and 12) verifies that a cascading replica follows the primary while its
// source is down and switches back when the source returns, even if the source was the failed
// primary.
func TestCascade(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 4)
	c.cascade("d", "b")
	c.awaitUpstream("d", "b")
	require.NoError(t, c.KillNode("b"))
	c.awaitUpstream("d", "a")
	require.NoError(t, c.StartNode("b"))
	c.awaitUpstream("d", "b")

	wait := c.command("switchover", "--to", "b", "--yes")
	c.awaitLeader("a", "c")
	wait()
	c.awaitUpstream("d", "b")
	c.requireNotCopied("d") // not checked later: d may get WAL that no quorum member has and be rewound
	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	c.awaitUpstream("d", leader)
	require.NoError(t, c.StartNode("b"))
	c.awaitUpstream("d", "b")
	c.check(leader)
}
