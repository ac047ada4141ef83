package publish

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestStatusRetainsAddresses verifies that a node's address outlives its member record and the
// leader that published it, and that the member record takes precedence.
func TestStatusRetainsAddresses(t *testing.T) {
	t.Parallel()
	v := View{Name: "a"}
	v.Server.SlotsFrom = map[string]pg.LSN{record.SlotName("b"): 1}
	v.Records.Members = []stored.Host{{Name: "a"}}
	v.Records.Members[0].Value.ConnURL = "postgres://moved:5432"
	v.Records.Status.Value.Nodes = map[string]stored.NodeStatus{"a": {ConnURL: "postgres://a:5432"}, "b": {ConnURL: "postgres://b:5432"}}

	nodes, _ := new(State).nodeStatuses(v)
	require.Equal(t, "postgres://moved:5432", nodes["a"].ConnURL)
	require.Equal(t, "postgres://b:5432", nodes["b"].ConnURL)
}

func TestStatusIsRewrittenWhenAnAgentStarts(t *testing.T) {
	t.Parallel()
	var s State
	v := View{Name: "a"}
	v.Timing.Observe = time.Second
	v.Records.Status.Value.Format, v.Records.Replics.Value.Format = 1, 1
	for _, step := range []struct {
		session dcs.SessionID
		why     string
	}{{"1", "b has started"}, {"1", ""}, {"2", "b has started"}, {"2", ""}} {
		v.Records.Members = []stored.Host{{Name: "b", Session: step.session}}
		plan := s.Lead(v, stored.Status{}, 1)
		require.Equal(t, step.why, plan.Why)
		s.Written(plan)
	}
}

// TestStatusRetainsZones verifies that the next leader still knows the zones of the nodes that have
// failed, including the former leader's.
func TestStatusRetainsZones(t *testing.T) {
	t.Parallel()
	v := View{Name: "a"}
	v.Records.Members = []stored.Host{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	for i, h := range v.Records.Members {
		v.Records.Members[i].Value.Zone = "zone-" + h.Name
	}
	v.Records.Status.Value.Nodes, _ = new(State).nodeStatuses(v)

	v.Name, v.Records.Members = "c", v.Records.Members[2:]
	nodes, _ := new(State).nodeStatuses(v)
	for _, node := range []string{"a", "b", "c"} {
		require.Equal(t, "zone-"+node, nodes[node].Zone)
	}
}
