package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestMayHaveStandbyAhead(t *testing.T) {
	t.Parallel()
	member := func(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }
	for name, tc := range map[string]struct {
		change func(*Records)
		want   bool
	}{
		"only the former primary is missing": {func(*Records) {}, false},
		"a member has no position":           {func(c *Records) { c.Failover.Value.Report.Ballots[0].Position.LSN = 0 }, true},
		"a standby is not recorded yet":      {func(c *Records) { c.QuorumMembers = []quorum.Member{member("d")} }, true},
		"another incarnation has voted":      {func(c *Records) { c.Quorum.Value.Members[1].Incarnation = "2" }, true},
		"the votes are unknown":              {func(c *Records) { c.Failover.Value.Report = nil }, true},
		"a switchover needs no votes":        {func(c *Records) { c.Failover.Value = stored.FailoverState{Handover: &stored.Handover{}} }, false},
	} {
		var now Records
		now.History.Value = stored.History{{ID: 1, Primary: "a"}, {ID: 2, Primary: "b"}}
		now.Quorum.Value.Members = []quorum.Member{member("a"), member("c")}
		now.Failover.Value.Report = &record.Report{Ballots: []record.Ballot{{Member: member("c"), Position: pg.Position{Timeline: 1, LSN: 9}}}}
		tc.change(&now)
		require.Equal(t, tc.want, mayHaveStandbyAhead(now), name)
	}
}
