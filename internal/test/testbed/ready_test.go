package testbed

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// healthyRecords returns the records of a healthy cluster with nodes a, b and c.
func healthyRecords() stored.Cluster {
	a, b, c := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "2"}, quorum.Member{Node: "c", Incarnation: "3"}
	r := stored.Cluster{Leader: stored.Lock{Holder: "a", Created: 1}}
	r.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b, c}, K: 1}
	r.Failover.Value = stored.FailoverState{ID: 1, Phase: stored.PhaseTaken, Winner: a}
	r.History.Value = stored.History{{ID: 1, Primary: "a"}}
	r.Status.Value = stored.Status{Leader: "a", Term: 1, Gate: "open", Nodes: map[string]stored.NodeStatus{"b": {Sync: "quorum"}, "c": {Sync: "quorum"}}}
	for _, m := range []quorum.Member{a, b, c} {
		r.Members = append(r.Members, stored.Host{Name: m.Node, Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: m.Incarnation, State: "streaming"}}})
	}
	return r
}

func TestCheckHealthy(t *testing.T) {
	t.Parallel()
	require.NoError(t, CheckHealthy(healthyRecords(), 3, quorum.ModeQuorum))
	tests := map[string]func(*stored.Cluster){
		"no node holds the leader lock":           func(r *stored.Cluster) { r.Leader = stored.Lock{} },
		"not accepting connections yet: it waits": func(r *stored.Cluster) { r.Status.Value.Gate = "it waits" },
		"not accepting connections yet: open":     func(r *stored.Cluster) { r.Status.Value.Term = 0 }, // status from an earlier term
		"the recorded quorum is":                  func(r *stored.Cluster) { r.Quorum.Value.Members = r.Quorum.Value.Members[:1] },
		"a does not yet report b":                 func(r *stored.Cluster) { r.Status.Value.Nodes["b"] = stored.NodeStatus{} },
		"a does not yet report c":                 func(r *stored.Cluster) { r.Members[2].Value.Incarnation = "4" },
		"node c is standby, stopped; it rewinds": func(r *stored.Cluster) {
			r.Members[2].Value = stored.Member{Incarnation: "3", Role: "standby", State: "stopped", Why: "it rewinds"}
		},
	}
	for want, corrupt := range tests {
		r := healthyRecords()
		corrupt(&r)
		require.ErrorContains(t, CheckHealthy(r, 3, quorum.ModeQuorum), want)
	}
	require.ErrorContains(t, CheckHealthy(healthyRecords(), 4, quorum.ModeQuorum), "the recorded quorum is")
	require.ErrorContains(t, CheckHealthy(healthyRecords(), 3, quorum.ModeAsync), "0 of 2 members in mode async")
}

func TestModes(t *testing.T) {
	t.Parallel()
	async := healthyRecords()
	async.Quorum.Value.Mode, async.Quorum.Value.K = quorum.ModeAsync, 0
	async.Status.Value.Nodes = map[string]stored.NodeStatus{"b": {Sync: "async"}, "c": {Sync: "async"}}
	require.NoError(t, CheckHealthy(async, 3, quorum.ModeAsync))
	one := healthyRecords()
	one.Quorum.Value.Mode, one.Quorum.Value.Members = quorum.ModeSync, one.Quorum.Value.Members[:1]
	one.Status.Value.Nodes = map[string]stored.NodeStatus{"b": {Sync: "quorum"}, "c": {Sync: "async"}}
	require.NoError(t, CheckHealthy(one, 3, quorum.ModeSync))
	one.Members[2].Value.State = "starting"
	require.ErrorContains(t, CheckHealthy(one, 3, quorum.ModeSync), "node c is", "a replica outside the quorum must stream too")
}
