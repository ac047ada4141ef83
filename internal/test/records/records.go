// Package records writes the records of a cluster without agents, for tests of an operator's commands.
package records

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Cluster plays the agents of a cluster.
type Cluster struct {
	tb    testing.TB
	store dcs.Store
	keys  record.Keys
}

func member(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// New writes a healthy cluster: a is the leader in term 8 on timeline 4, and b and c stream from it.
func New(tb testing.TB, store dcs.Store, keys record.Keys) Cluster {
	tb.Helper()
	c := Cluster{tb, store, keys}
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: member("a"), Members: []quorum.Member{member("b"), member("c")}, K: 1}
	replica := stored.Member{Format: 1, Role: "replica", State: "streaming", Incarnation: "1", Priority: 1, Pledge: 8, Upstream: "a"}
	c.Put(map[string]any{
		keys.Initialize():    "7301234567890123456",
		keys.Leader():        "a",
		keys.Quorum():        stored.Quorum{Format: 1, Version: 12, Nonce: "q", Config: recorded},
		keys.FailoverState(): stored.FailoverState{Format: 1, ID: 8, Nonce: "eight", Phase: stored.PhaseTaken, Winner: member("a")},
		keys.History():       stored.History{{ID: 8, Primary: "a", Timeline: 4}},
		keys.Status(): stored.Status{Format: 1, Term: 8, Leader: "a", Flushed: 0x6000000, Gate: "open", Nodes: map[string]stored.NodeStatus{
			"b": {Stream: "streaming"}, "c": {Stream: "streaming"},
		}},
		keys.ReplicsInfo(): stored.ReplicsInfo{Format: 1, Senders: []pg.Walsender{
			{Name: "b.1", State: "streaming", Flush: 0x6000000, Replay: 0x5ffff00},
			{Name: "c.1", State: "streaming", Flush: 0x5000000, Replay: 0x4000000},
		}},
		keys.Alive("a"):  "a",
		keys.Member("a"): stored.Member{Format: 1, Role: "primary", State: "running", Incarnation: "1", Priority: 1, Pledge: 8},
		keys.Member("b"): replica,
		keys.Member("c"): replica,
	})
	return c
}

// Put writes records in one transaction. A string is written as is, nil deletes the key, and any other
// value is encoded as JSON.
func (c Cluster) Put(values map[string]any) {
	c.tb.Helper()
	var txn dcs.Txn
	for _, key := range slices.Sorted(maps.Keys(values)) {
		op := dcs.Op{Key: key}
		switch v := values[key].(type) {
		case nil:
			op.Delete = true
		case string:
			op.Value = []byte(v)
		default:
			op.Value = stored.Encode(v)
		}
		txn.Then = append(txn.Then, op)
	}
	_, err := c.store.Commit(context.Background(), txn)
	require.NoError(c.tb, err)
}

// Records reads the records.
func (c Cluster) Records() stored.Cluster {
	c.tb.Helper()
	now, err := clusterstate.Read(context.Background(), c.store, c.keys)
	require.NoError(c.tb, err)
	return now
}

// Advance moves the current switchover to the given phase, as the primary would.
func (c Cluster) Advance(phase record.SwitchoverPhase, reason string) {
	now := c.Records().Switchover.Value
	now.Term, now.Target, now.Reason = 8, member("b"), reason
	c.Put(map[string]any{c.keys.SwitchoverState(): string(phase), c.keys.SwitchoverMaster(): now})
}

// HandOver makes b the primary of term 9.
func (c Cluster) HandOver() { c.HandOverWith(stored.Term{ID: 9, Primary: "b", Timeline: 5}) }

// HandOverWith is like HandOver, but with the given history entry.
func (c Cluster) HandOverWith(term stored.Term) {
	c.Put(map[string]any{c.keys.Leader(): nil})
	recorded := c.Records().Quorum.Value
	recorded.Config = recorded.After(member("b"))
	c.Put(map[string]any{
		c.keys.Leader():        "b",
		c.keys.Quorum():        recorded,
		c.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "nine", Phase: stored.PhaseTaken, Winner: member("b")},
		c.keys.History():       stored.History{{ID: 8, Primary: "a", Timeline: 4}, term},
	})
}
