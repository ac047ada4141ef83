package clusterstate_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// withWitness returns a healthy cluster with the primary a, the given replicas and the witness w.
// All nodes are at position 900, and the primary has seen the replicas at 500.
func withWitness(replicas string) clusterstate.Reading {
	var others []stored.Host
	seen := map[string]pg.Position{}
	for node := range strings.SplitSeq(replicas, "") {
		others = append(others, host(node, stored.Member{State: "streaming", Incarnation: "1"}))
		seen[node+".1"] = pg.Position{Timeline: 1, LSN: 500}
	}
	others = append(others, host("w", stored.Member{State: "streaming", Incarnation: quorum.WitnessIncarnation("1"), Witness: true, NoFailover: true, OldestWAL: 100}))
	r := clusterstate.Reading{Cluster: clusterWithLeader((len(others)+1)/2, others...)}
	for i := range r.Members {
		r.Members[i].Value.Timeline, r.Members[i].Value.XlogLSN, r.Members[i].Value.Replayed = 1, 900, 900
	}
	r.Replics.Value.Seen = seen
	return r
}

func edit(node string, do func(*stored.Member)) change {
	return func(r *clusterstate.Reading) {
		do(&r.Members[slices.IndexFunc(r.Members, func(h stored.Host) bool { return h.Name == node })].Value)
	}
}

func down(node string) change {
	return func(r *clusterstate.Reading) {
		r.Members = slices.DeleteFunc(r.Members, func(h stored.Host) bool { return h.Name == node })
	}
}

func warningsOf(health clusterstate.Health) map[string]string {
	texts := map[string]string{}
	for _, warning := range health.Warnings {
		texts[warning.Code] = warning.Text
	}
	return texts
}

// TestWitnessCopy verifies which WAL a witness keeps, and whether that WAL is reported as a copy.
func TestWitnessCopy(t *testing.T) {
	t.Parallel()
	const none, second, one = "", "second copy", "only one copy"
	diverged := func(r *clusterstate.Reading) {
		r.History.Value = stored.History{{ID: 7, Primary: "a", Timeline: 2, Parent: 1, SwitchAt: 600}}
		edit("a", func(m *stored.Member) { m.Timeline = 2 })(r)
		edit("b", func(m *stored.Member) { m.State, m.XlogLSN, m.Replayed = "running", 700, 700 })(r)
	}
	beforeSwitchPoint := func(received uint64) change {
		return func(r *clusterstate.Reading) {
			diverged(r)
			edit("b", func(m *stored.Member) { m.XlogLSN, m.Replayed = received, 550 })(r)
		}
	}
	failedOver := func(from string) change {
		return func(r *clusterstate.Reading) {
			r.History.Value = stored.History{
				{ID: 5, Primary: from, Timeline: 1},
				{ID: 6, Primary: "a", Timeline: 2, Parent: 1}, // this promotion did not finish
				{ID: 7, Primary: "a", Timeline: 3, Parent: 1, SwitchAt: 800},
			}
			edit("a", func(m *stored.Member) { m.Timeline = 3 })(r)
			down("b")(r)
		}
	}
	for name, c := range map[string]struct {
		changes []change
		needed  pg.LSN
		risk    string
	}{
		"healthy":          {nil, 900, none},
		"lagging replica":  {[]change{edit("b", func(m *stored.Member) { m.XlogLSN = 600 })}, 600, none},
		"replica down":     {[]change{down("b")}, 500, second},
		"former primary":   {[]change{failedOver("b")}, 800, second},
		"former replica":   {[]change{failedOver("c")}, 500, second},
		"server stopped":   {[]change{edit("b", func(m *stored.Member) { m.State, m.XlogLSN = "stopped", 0 })}, 500, second},
		"incomplete clone": {[]change{edit("b", func(m *stored.Member) { m.State, m.Floor = "running", &pg.Position{Timeline: 1, LSN: 950} })}, 500, second},
		"witness is new":   {[]change{down("b"), edit("w", func(m *stored.Member) { m.OldestWAL = 800 })}, 500, one},
		"data replaced":    {[]change{edit("b", func(m *stored.Member) { m.State, m.Incarnation, m.XlogLSN = "stopped", "2", 0 })}, 900, one},
		"replica removed":  {[]change{down("b"), func(r *clusterstate.Reading) { r.Removals = []string{"b"} }}, 900, one},
		"replica diverged": {[]change{diverged}, 900, one},
		"older timeline":   {[]change{beforeSwitchPoint(580)}, 580, second},
		"abandoned record": {[]change{beforeSwitchPoint(700)}, 600, second},
		"position unknown": {[]change{down("b"), func(r *clusterstate.Reading) { r.Replics.Value.Seen = nil }}, 0, one},
	} {
		r := withWitness("b")
		for _, change := range c.changes {
			change(&r)
		}
		needed, _ := clusterstate.NeededWAL(r.Cluster)
		require.Equal(t, c.needed, needed, name)
		health := r.Health()
		require.Equal(t, c.risk == none, health.Healthy, name)
		require.Equal(t, c.risk == none, warningsOf(health)["at_risk"] == "", name)
		require.Contains(t, warningsOf(health)["at_risk"], c.risk, name)
	}
}

// TestFullWitness verifies that a full witness is reported while it blocks commits.
func TestFullWitness(t *testing.T) {
	t.Parallel()
	r := withWitness("b")
	down("b")(&r)
	edit("w", func(m *stored.Member) { m.State, m.NoRoom = "running", true })(&r)
	r.Status.Value.Nodes = nil
	warnings := warningsOf(r.Health())
	require.Contains(t, warnings, "no_writes")
	require.Contains(t, warnings, "witness_full")
}

func TestSurvivesZone(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		replicas, zones string // one letter for each node
		changes         []change
		problem         string // the zone that the warning names
	}{
		"three zones":          {"b", "xyz", []change{members("abw")}, ""},
		"two sites":            {"bcd", "xxyyz", []change{members("abcdw")}, ""},
		"one site":             {"b", "xxz", nil, "zone x"},
		"too many in a zone":   {"bc", "xxyz", nil, "zone x"},
		"a node is down":       {"bcd", "xxyyz", []change{edit("c", func(m *stored.Member) { m.State = "stopped" })}, "zone x"},
		"store in one zone":    {"bcd", "xxyyz", []change{members("acd")}, "zone y"},
		"no candidate outside": {"b", "xyz", []change{edit("b", func(m *stored.Member) { m.NoFailover = true })}, "zone x"},
	} {
		r := withWitness(c.replicas)
		require.Nil(t, r.Health().SurvivesZone, name)
		for i := range r.Members {
			r.Members[i].Value.Zone = c.zones[i : i+1]
		}
		for _, change := range c.changes {
			change(&r)
		}
		health := r.Health()
		require.Equal(t, c.problem == "", *health.SurvivesZone, name)
		require.Contains(t, warningsOf(health)["zones"], c.problem, name)
	}
}
