package clusterstate_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func host(name string, info stored.Member) stored.Host {
	return stored.Host{Name: name, Rec: record.Rec[stored.Member]{Value: info}}
}

// TestNodesAheadOfStore verifies that a node's cached records are compared with the store. A node
// keeps reporting a stale store for a short time after the records have been rebuilt, so its report
// alone is not enough.
func TestNodesAheadOfStore(t *testing.T) {
	t.Parallel()
	recorded := stored.Quorum{Version: 5, Nonce: "q"}
	same := stored.Remembered{SystemID: "1", Term: 7, TermNonce: "t", Quorum: recorded}
	for name, c := range map[string]struct {
		change func(*stored.Remembered)
		ahead  bool
	}{
		"same records":               {func(*stored.Remembered) {}, false},
		"older records":              {func(r *stored.Remembered) { r.Term, r.Quorum.Version = 6, 4 }, false},
		"later election":             {func(r *stored.Remembered) { r.Term = 8 }, true},
		"same election, other nonce": {func(r *stored.Remembered) { r.TermNonce = "u" }, true},
		"later quorum version":       {func(r *stored.Remembered) { r.Quorum.Version = 6 }, true},
		"same version, other nonce":  {func(r *stored.Remembered) { r.Quorum.Nonce = "r" }, true},
		"other system identifier":    {func(r *stored.Remembered) { r.SystemID, r.Term = "2", 8 }, false},
	} {
		remembers := same
		c.change(&remembers)
		now := stored.Cluster{Members: []stored.Host{host("a", stored.Member{Pledge: 9}), host("b", stored.Member{Remembers: &remembers})}}
		now.Initialize.Value, now.Quorum.Value = "1", recorded
		now.Failover.Value = stored.FailoverState{ID: 7, Nonce: "t"}
		if c.ahead {
			require.Equal(t, []string{"b"}, clusterstate.NodesAheadOfStore(now), name)
			require.Contains(t, clusterstate.Stale(now), "b has seen newer records", name)
		} else {
			require.Empty(t, clusterstate.NodesAheadOfStore(now), name)
			require.Empty(t, clusterstate.Stale(now), name)
		}
	}
}

// TestReadingElection verifies that a reader measures the age of an election from the opening time
// in the record.
func TestReadingElection(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	a, b := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "2"}
	r := clusterstate.Reading{At: at.Add(time.Minute), MaxLag: 5}
	r.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b}, K: 1}
	r.Failover.Value = stored.FailoverState{
		ID: 3, Nonce: "n", Phase: stored.PhaseFencing, Electorate: []quorum.Member{a, b}, Opened: at.Format(time.RFC3339), Deadline: record.Duration(time.Second),
	}
	r.History.Value = stored.History{
		{ID: 1, Primary: "a", Timeline: 1},
		{ID: 2, Primary: "b", Timeline: 2, Parent: 1}, // never promoted
	}
	r.Votes = []stored.HeldVote{{ID: 3, Nonce: "n", Member: b, HasPosition: true, MayWin: true}, {ID: 3, Nonce: "m", Member: a}}
	view := r.Election()
	require.Equal(t, time.Minute, view.TimeInPhase)
	require.Equal(t, time.Second, view.Deadline)
	require.Equal(t, uint64(5), view.MaxLag)
	require.Len(t, view.Votes, 1, "votes of another election must not count")
	require.Equal(t, 1, view.Votes[0].Failed)
}

// clusterWithLeader returns a cluster whose leader, a, reports that all other nodes are streaming.
func clusterWithLeader(k int, others ...stored.Host) stored.Cluster {
	now := stored.Cluster{Leader: stored.Lock{Holder: "a", Created: 1}}
	a := quorum.Member{Node: "a", Incarnation: "1"}
	now.Members = append([]stored.Host{host("a", stored.Member{Role: "primary", State: "running", Timeline: 1, Incarnation: "1"})}, others...)
	now.Failover.Value = stored.FailoverState{ID: 7, Phase: stored.PhaseTaken, Winner: a}
	now.History.Value = stored.History{{ID: 7, Primary: "a", Timeline: 1}}
	now.Status.Value = stored.Status{Term: 7, Leader: "a", Gate: "open", Flushed: 0x4000000, Nodes: map[string]stored.NodeStatus{}}
	now.Quorum.Value = stored.Quorum{Version: 1, Mode: quorum.ModeQuorum, Primary: a, K: k}
	for _, h := range others {
		now.Status.Value.Nodes[h.Name] = stored.NodeStatus{Stream: "streaming"}
		now.Quorum.Value.Members = append(now.Quorum.Value.Members, quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation})
	}
	return now
}

// TestVerdictCode verifies that the verdict takes the replicas' own reports into account, and not
// only the leader's last report.
func TestVerdictCode(t *testing.T) {
	t.Parallel()
	b := func(state string) stored.Host { return host("b", stored.Member{State: state, Incarnation: "2"}) }
	c := func(state string) stored.Host { return host("c", stored.Member{State: state, Incarnation: "3"}) }
	for name, tc := range map[string]struct {
		now  stored.Cluster
		want string
	}{
		"both replicas streaming":                   {clusterWithLeader(1, b("streaming"), c("streaming")), clusterstate.Accepting},
		"one replica disconnected":                  {clusterWithLeader(1, b("running"), c("streaming")), clusterstate.Accepting},
		"one of two required replicas disconnected": {clusterWithLeader(2, b("running"), c("streaming")), clusterstate.Stalled},
		"both replicas disconnected":                {clusterWithLeader(1, b("running"), c("running")), clusterstate.Unreachable},
		"only replica stopped":                      {clusterWithLeader(1, b("stopped")), clusterstate.Stalled},
		"asynchronous replica disconnected":         {clusterWithLeader(0, b("running")), clusterstate.Unreachable},
		"asynchronous replica stopped":              {clusterWithLeader(0, b("stopped")), clusterstate.Accepting},
		"replica states unknown":                    {clusterWithLeader(1, b("unknown"), c("unknown")), clusterstate.Accepting},
		"alone":                                     {clusterWithLeader(0), clusterstate.Accepting},
	} {
		require.Equal(t, tc.want, clusterstate.Reading{Cluster: tc.now}.Judge().Code, name)
	}
	now := clusterWithLeader(1, b("running"), c("running"))
	for host := range now.Status.Value.Nodes {
		now.Status.Value.Nodes[host] = stored.NodeStatus{Stream: "none"}
	}
	require.Equal(t, clusterstate.Stalled, clusterstate.Reading{Cluster: now}.Judge().Code, "a leader that reports the disconnection is still running")
	read := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	require.Equal(t, clusterstate.Unreported, clusterstate.Reading{Cluster: clusterWithLeader(0), Stale: read}.Judge().Code)
	require.Equal(t, clusterstate.Accepting, clusterstate.Reading{Cluster: clusterWithLeader(0), Stale: read, ServingPrimary: "a"}.Judge().Code)
	for state, want := range map[string]string{"crashed": clusterstate.Closed, "unknown": clusterstate.Unreachable} {
		now := clusterWithLeader(0)
		now.Members[0].Value.State = state
		require.Equal(t, want, clusterstate.Reading{Cluster: now}.Judge().Code, state)
	}
}

// TestVerdictDuringCrashRecovery verifies that a primary in crash recovery is not reported as
// unreachable. Its replicas are disconnected, but it keeps the leader lock.
func TestVerdictDuringCrashRecovery(t *testing.T) {
	t.Parallel()
	now := clusterWithLeader(1, host("b", stored.Member{State: "running", Incarnation: "2"}))
	now.Members[0].Value.State, now.Members[0].Value.Why = "unknown", "replayed 219 of 539 MB"
	now.Members[0].Value.Progress = &record.Progress{How: "recovery", Done: 219 << 20, Total: 539 << 20}
	verdict := clusterstate.Reading{Cluster: now}.Judge()
	require.Equal(t, clusterstate.Closed, verdict.Code)
	require.Contains(t, verdict.Text, "crash recovery")
	require.Contains(t, verdict.Details[0], "replayed 219 of 539 MB")
}

// TestLagOfNewlyConnectedReplica verifies that a replica that has not yet reported a position to
// the leader is not shown as lagging by the entire WAL.
func TestLagOfNewlyConnectedReplica(t *testing.T) {
	t.Parallel()
	now := clusterWithLeader(1, host("b", stored.Member{State: "streaming", Incarnation: "2", Timeline: 1, Received: 0x3fffff0}))
	now.Status.Value.Nodes["b"] = stored.NodeStatus{Stream: "streaming", Lag: 0x4000000}
	now.Replics.Value.Senders = []pg.Walsender{{Name: "b.2", State: "streaming"}}
	lag, known := clusterstate.Lag(now, "b")
	require.True(t, known)
	require.Equal(t, uint64(16), lag)
	now.Members[1].Value.Received = 0
	_, known = clusterstate.Lag(now, "b")
	require.False(t, known)
	now.Replics.Value.Senders[0].Flush = 0x3ffff00
	now.Status.Value.Nodes["b"] = stored.NodeStatus{Stream: "streaming", Lag: 0x100}
	lag, _ = clusterstate.Lag(now, "b")
	require.Equal(t, uint64(0x100), lag)
}

func TestVerdictWithoutMembers(t *testing.T) {
	t.Parallel()
	now := clusterWithLeader(0)
	now.Quorum.Value.Inherited = `FIRST 1 ("former")`
	verdict := clusterstate.Reading{Cluster: now}.Judge()
	require.Equal(t, clusterstate.Accepting, verdict.Code)
	require.Contains(t, verdict.Text, now.Quorum.Value.Inherited)
	now.Status.Value.LacksStandbys = true
	require.Equal(t, clusterstate.Stalled, clusterstate.Reading{Cluster: now}.Judge().Code)
}
