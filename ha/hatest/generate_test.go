package hatest_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
)

// TestNewPlan verifies that generated plans survive a round trip through their text form, and that
// each group, cluster size and verb occurs often enough.
func TestNewPlan(t *testing.T) {
	t.Parallel()
	const plans = 1500
	sizes, groups, verbs := map[int]int{}, map[string]int{}, map[string]int{}
	for seed := range uint64(plans) {
		p := hatest.NewPlan(seed)
		read, err := hatest.ParsePlan(p.String())
		require.NoError(t, err, "seed %d", seed)
		require.Equal(t, p.String(), read.String(), "seed %d", seed)
		sizes[p.Nodes]++
		faults := slices.DeleteFunc(slices.Clone(p.Incidents), func(i hatest.Incident) bool { return i.Verb == "namesake" || i.Verb == "savepoints" }) // these do not affect clients
		switch {
		case len(p.Expect) == 0:
			groups["open"]++
		case len(faults) == 0:
			groups["no fault"]++
		default:
			require.Len(t, faults, 1, "seed %d", seed)
			groups["one fault"]++
		}
		if p.Budget {
			groups["within budget"]++
		}
		for _, i := range p.Incidents {
			verbs[i.Verb]++
		}
	}
	for _, nodes := range []int{2, 3, 4, 5, 7} {
		require.Greater(t, sizes[nodes], plans/100, "%d nodes", nodes)
	}
	require.Greater(t, sizes[3], plans/2)
	for group, least := range map[string]int{"no fault": plans / 12, "one fault": plans / 20, "within budget": plans / 3} {
		require.Greater(t, groups[group], least, group)
	}
	for _, verb := range []string{
		"clients-cut", "postgres-cut", "slow", "dcs-slow", "dcs-reset", "dcs-untrue", "watch-lag", "freeze-commit", "disconnect", "slow-disk", "fill-disk", "lose-history",
		"recycle", "hold-replay", "starve", "fail", "hang", "suspend", "lose-disk", "mode", "switchover", "schedule", "kill-guard", "lose-tail",
		"readonly-disk", "drop-large", "depose", "savepoints", "large", "symptom", "limit", "lock-role", "hang-disk", "terminate", "lose-packets",
	} {
		require.Positive(t, verbs[verb], verb)
	}
}

// TestNewPlanCombinesFaults verifies that enough plans damage the WAL of a primary that has already
// crashed, and that enough plans stall a primary whose replicas are all tagged nofailover.
func TestNewPlanCombinesFaults(t *testing.T) {
	t.Parallel()
	const plans = 1000
	repeated, tagged := 0, 0
	for seed := range uint64(plans) {
		p := hatest.NewPlan(seed)
		isCrash := func(i hatest.Incident) bool {
			return (i.Verb == "kill-server" || i.Verb == "kill-backend") && i.Args[0] == "leader"
		}
		if n := slices.IndexFunc(p.Incidents, func(i hatest.Incident) bool { return !isCrash(i) }); n > 0 && p.Incidents[n].Verb == "damage-wal" {
			repeated++
		}
		isPartition := func(i hatest.Incident) bool { return i.Verb == "part" || i.Verb == "postgres-cut" }
		if len(p.NoFailover) == p.Nodes-1 && slices.ContainsFunc(p.Incidents, isPartition) {
			tagged++
		}
	}
	require.Greater(t, repeated, plans/16)
	require.Greater(t, tagged, plans/20)
}
