package clusterstate_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/warn"
)

func withEmbeddedStore(r clusterstate.Reading) clusterstate.Reading {
	r.Store = &clusterstate.EmbeddedStore{}
	for _, node := range r.Members {
		r.Store.Members = append(r.Store.Members, clusterstate.StoreMember{Node: node.Name, Votes: true, Responds: true})
	}
	return r
}

func TestNodesThatCannotStartCountAsLost(t *testing.T) {
	t.Parallel()
	withOutsider := func() clusterstate.Reading { // d takes no part in a failover
		r := checkedCluster("bcd")
		r.Members[3].Value.NoFailover = true
		r.Members[3].Value.NoSync = true
		r.Quorum.Value.Members = r.Quorum.Value.Members[:2]
		return r
	}
	withUnfit := func() clusterstate.Reading {
		r := checkedCluster("bcde")
		r.Members[1].Value.Fitness.ConfigProblem = "why"
		return r
	}
	for name, c := range map[string]struct {
		reading   clusterstate.Reading
		failing   string
		tolerated int
	}{
		"the leader":                 {checkedCluster("bc"), "a", 0},
		"a replica":                  {checkedCluster("bc"), "b", 0},
		"all":                        {checkedCluster("bc"), "abc", 0},
		"one of five":                {withEmbeddedStore(checkedCluster("bcde")), "b", 1},
		"two of five":                {checkedCluster("bcde"), "ab", 0},
		"one of five that is unfit":  {withUnfit(), "b", 1},
		"an outsider":                {withOutsider(), "d", 1},
		"an outsider with the store": {withEmbeddedStore(withOutsider()), "d", 0},
	} {
		for i := range c.reading.Members {
			if node := &c.reading.Members[i]; strings.Contains(c.failing, node.Name) {
				node.Value.WarningCodes = []string{"certificate", "cannot_start"}
				node.Value.Warnings = []string{"expires", "why"}
			}
		}
		health := c.reading.Health()
		codes, _ := warn.Split(health.Warnings)
		require.Equal(t, len(c.failing), strings.Count(strings.Join(codes, " "), "cannot_start"), name)
		require.Equal(t, c.tolerated, health.Tolerated, name)
		require.Empty(t, clusterstate.Unfit(c.reading.Cluster, "a"), "%s: elections must not be affected", name)
	}
}

func TestHealthIncludesTheStore(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reading clusterstate.Reading
		code    warn.Code
		listed  int
		healthy bool
	}{
		{checkedCluster("bc"), warn.StoreReadOnly, 1, false},
		{checkedCluster("bc"), warn.Store, 1, true},
		{checkedCluster("bc"), warn.StoreMemberDown, 1, true},
		{withEmbeddedStore(checkedCluster("bc")), warn.StoreMemberDown, 0, true},
	} {
		c.reading.StoreWarnings = c.code.Each("why")
		require.Len(t, c.reading.Health().Warnings, c.listed, c.code)
		require.Equal(t, c.healthy, c.reading.Health().Healthy, c.code)
		require.Contains(t, warn.HealthCodes(), c.code, "the metrics export only these codes")
	}
}
