package election_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/pg"
)

// TestManualChoice tries every combination of votes. Whoever is named must be the permitted node,
// and must have the most WAL of enough voters.
func TestManualChoice(t *testing.T) {
	t.Parallel()
	nodes := []quorum.Member{{Node: "a", Incarnation: "00000001"}, {Node: "b", Incarnation: "00000002"}, {Node: "c", Incarnation: "00000003"}}
	for combination := range 27 {
		v := election.View{Recorded: quorum.Config{Mode: quorum.ModeQuorum, Primary: nodes[0], Members: nodes[1:], K: 1}}
		ends := []int{combination % 3, combination / 3 % 3, combination / 9} // zero for no vote
		for i, end := range ends {
			if end > 0 {
				v.Votes = append(v.Votes, election.Vote{
					Member: nodes[i], Position: pg.Position{Timeline: 1, LSN: pg.LSN(end)}, Lineage: pg.Lineage{Timeline: 1}, HasPosition: true, MayWin: true, Priority: i % 2,
				})
			}
		}
		most, enough := max(ends[0], ends[1], ends[2]), ends[0] > 0 || len(v.Votes) > 1
		v.Manual = true
		if plan := election.Choose(v); enough && ends[0] == most {
			require.Equal(t, []any{election.Name, nodes[0]}, []any{plan.Action, plan.Winner}, ends)
		} else {
			require.Equal(t, election.Wait, plan.Action, ends)
			require.Equal(t, enough, plan.Code == election.CodeManual, ends)
		}
		v.Manual, v.Candidate = false, "c"
		switch plan := election.Choose(v); {
		case !enough || ends[2] == 0:
			require.Equal(t, election.Wait, plan.Action, ends)
		case ends[2] == most:
			require.Equal(t, []any{election.Name, nodes[2]}, []any{plan.Action, plan.Winner}, ends)
		default:
			require.Equal(t, []any{election.CatchUp, nodes[2]}, []any{plan.Action, plan.Winner}, ends)
		}
	}
}
