package hatest_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
)

// told is what the nodes of a run have said that they wait for, by node.
type told struct {
	mu   sync.Mutex
	said map[string][]string
}

// agent is ha.Node, which is listened to.
func (s *told) agent(p hatest.Plan) hatest.Agent {
	return func(ctx context.Context, env hatest.Env) error {
		node, err := ha.NewNode(ha.NodeConfig{
			Cluster: "sim", Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, Host: env.Address, Port: env.Port,
			Timing: p.Timing, Bootstrap: env.Name == "a", Peers: env.Peers, APIURL: env.APIURL,
			Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects,
			Events: ha.Events{Plan: func(info ha.PlanInfo) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.said[env.Name] = append(s.said[env.Name], info.Action+": "+info.Why)
			}},
		})
		if err != nil {
			return err
		}
		env.Serve(node.Promise)
		return node.Run(ctx)
	}
}

// TestEachStateIsTold: in whatever state a node is, it says in a sentence what it waits
// for, and what can be done if that is for people. What role.Decide says is tested there.
func TestEachStateIsTold(t *testing.T) {
	for _, c := range []struct{ state, incidents, node, says string }{
		{"a primary whose members are away", "at 20s crash leader for 60s\nat 20s crash c for 20s", "b", "lead: not accepting connections until 1 of the quorum members have flushed WAL up to "},
		{"a voter", "at 20s crash leader for 40s\nat 20s crash c for 30s", "b", "elect: 1 of the 2 votes needed (2 copies of every commit among 3 nodes), missing: a."},
		{"a member that has promised", "at 20s dcs-cut a for 20s", "b", "elect: there is no leader; this node has promised the primary not to vote, and waits until that has run out"},
		{"a replica without the store", "at 20s dcs-cut b for 20s", "b", "wait: the store does not answer (list of /service/sim/: "},
		{"a primary without the store", "at 20s dcs-cut a for 20s", "a", "lead: the store is unavailable: "},
		{"maintenance", "at 20s maintenance-on for 20s", "c", "keep: maintenance is on: no server is started, stopped or turned"},
		{"a copy of the data", "at 20s lose-disk c for 10s", "c", "follow: cloning the data from a"},
		{"a store that was restored", "at 15s dcs-copy\nat 20s crash a for 20s\nat 45s dcs-restore", "c", "it was restored or is another one; "},
		{"a store that was emptied", "at 20s dcs-wipe", "c", "it was emptied, or is another one, and then the node is to be pointed at its own; "},
		{"data of another cluster's store", "at 20s spoil initialize garbage for 10s", "c", "write 7"},
	} {
		t.Run(c.state, func(t *testing.T) {
			p, err := hatest.ParsePlan(`seed 1
nodes 3
clients 2 every=500ms
length 1m10s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=20ms loss=0 stale=0

` + c.incidents + "\n")
			require.NoError(t, err)
			listener := &told{said: map[string][]string{}}
			r := hatest.SimulateAgent(t, p, listener.agent(p), nil)
			require.Nil(t, r.Violation, "%s", r.Violation)
			said := listener.said[c.node]
			require.Contains(t, strings.Join(said, "\n"), c.says)
		})
	}
}
