package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

func TestMayHaveStandbyAhead(t *testing.T) {
	t.Parallel()
	member := func(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }
	for name, tc := range map[string]struct {
		change func(*record.Cluster)
		want   bool
	}{
		"only the former primary is missing": {func(*record.Cluster) {}, false},
		"a member has no position":           {func(c *record.Cluster) { c.Failover.Value.Report.Ballots[0].Position.LSN = 0 }, true},
		"a standby is not recorded yet":      {func(c *record.Cluster) { c.QuorumMembers = []quorum.Member{member("d")} }, true},
		"another incarnation has voted":      {func(c *record.Cluster) { c.Quorum.Value.Members[1].Incarnation = "2" }, true},
		"the votes are unknown":              {func(c *record.Cluster) { c.Failover.Value.Report = nil }, true},
		"a switchover needs no votes":        {func(c *record.Cluster) { c.Failover.Value = record.FailoverState{Handover: &record.Handover{}} }, false},
	} {
		var now record.Cluster
		now.History.Value = record.History{{ID: 1, Primary: "a"}, {ID: 2, Primary: "b"}}
		now.Quorum.Value.Members = []quorum.Member{member("a"), member("c")}
		now.Failover.Value.Report = &record.Report{Ballots: []record.Ballot{{Member: member("c"), Position: pg.Position{Timeline: 1, LSN: 9}}}}
		tc.change(&now)
		require.Equal(t, tc.want, mayHaveStandbyAhead(now), name)
	}
}
