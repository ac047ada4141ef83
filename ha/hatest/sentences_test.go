package hatest_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// statusLog records the status messages of each node in a run.
type statusLog struct {
	mu       sync.Mutex
	messages map[string][]string
}

// agent returns an ha.Node agent that appends its status messages to the log.
func (s *statusLog) agent(p hatest.Plan) hatest.Agent {
	return func(ctx context.Context, env hatest.Env) error {
		node, err := ha.NewNode(ha.NodeConfig{
			Cluster: "sim", Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, Host: env.Address, Port: env.Port,
			Timing: p.Timing, Bootstrap: env.Name == "a", API: env.API,
			Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects,
			Events: ha.Events{Plan: func(info ha.PlanInfo) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.messages[env.Name] = append(s.messages[env.Name], info.Action+": "+info.Why)
			}},
		})
		if err != nil {
			return err
		}
		return node.Run(ctx)
	}
}

// TestStatusMessages verifies that a node reports what it is waiting for in each state, and what an
// operator can do about it. The messages of role.Decide are tested in package role.
func TestStatusMessages(t *testing.T) {
	prove.OnlyExhaustive(t)
	for _, c := range []struct{ state, incidents, node, want string }{
		{"primary without members", "at 20s crash leader for 60s\nat 20s crash c for 20s", "b", "lead: not accepting connections until 1 of the quorum members have flushed WAL up to "},
		{"a voter", "at 20s crash leader for 40s\nat 20s crash c for 30s", "b", "elect: 1 of 2 required votes (each commit is on 2 of 3 nodes); missing: a, c"},
		{"member bound by a promise", "at 20s dcs-cut a for 20s", "b", "elect: there is no leader; waiting for this node's promise not to vote to expire"},
		{"replica without the store", "at 20s dcs-cut b for 20s", "b", "wait: the store is unavailable (list of /service/sim/: "},
		{"primary without the store", "at 20s dcs-cut a for 20s", "a", "lead: the store is unavailable: "},
		{"maintenance", "at 20s maintenance-on for 20s", "c", "keep: maintenance mode is on: servers are not started, stopped or reconfigured"},
		{"clone", "at 20s lose-disk c for 10s", "c", "follow: cloning the data from a"},
		{"restored store", "at 15s dcs-copy\nat 20s crash a for 20s\nat 45s dcs-restore", "c", "it was restored or is another one; "},
		{"wiped store", "at 20s dcs-wipe", "c", "the store was emptied, or the node is configured with the wrong store; "},
		{"wrong system identifier", "at 20s spoil initialize garbage for 10s", "c", "restore the record to 7"},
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
			listener := &statusLog{messages: map[string][]string{}}
			r := hatest.SimulateAgent(t, p, listener.agent(p), nil)
			require.Nil(t, r.Violation, "%s", r.Violation)
			messages := listener.messages[c.node]
			require.Contains(t, strings.Join(messages, "\n"), c.want)
		})
	}
}
