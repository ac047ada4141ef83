package election_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/pg"
)

// TestCatchUpTriesEverySource verifies that consecutive elections use every voter that has all of
// the missing WAL as the source, and no other.
func TestCatchUpTriesEverySource(t *testing.T) {
	t.Parallel()
	v := election.View{Recorded: quorum.Config{Mode: quorum.ModeQuorum, K: 1, Primary: quorum.Member{Node: "primary", Incarnation: "1"}}}
	add := func(node string, end pg.LSN, vote election.Vote) {
		vote.Member = quorum.Member{Node: node, Incarnation: "1"}
		vote.HasPosition, vote.Position, vote.Lineage = true, pg.Position{Timeline: 1, LSN: end}, pg.Lineage{Timeline: 1}
		v.Votes, v.Recorded.Members = append(v.Votes, vote), append(v.Recorded.Members, vote.Member)
	}
	add("candidate", 10, election.Vote{MayWin: true})
	add("behind", 20, election.Vote{})
	add("gap", 30, election.Vote{OldestWAL: 15})
	add("stopped", 30, election.Vote{Stopped: true})
	add("x", 30, election.Vote{})
	add("y", 30, election.Vote{})
	sources := map[string]int{}
	for v.ID = 1; v.ID <= 6; v.ID++ {
		plan := election.Choose(v)
		require.Equal(t, election.CatchUp, plan.Action)
		require.Equal(t, "candidate", plan.Winner.Node)
		sources[plan.Source.Node]++
	}
	require.Equal(t, map[string]int{"x": 3, "y": 3}, sources)
}
