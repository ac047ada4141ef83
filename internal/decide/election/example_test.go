package election_test

import (
	"fmt"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/pg"
)

// The primary a has failed. Each commit was acknowledged by b or c, so two of the three votes are
// needed to include a node that has every acknowledged commit.
func ExampleDecide() {
	a, b, c := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "1"}, quorum.Member{Node: "c", Incarnation: "1"}
	view := election.View{
		Self: b, Recorded: quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b, c}, K: 1},
		ID: 8, Phase: election.PhaseFencing, Electorate: []quorum.Member{a, b, c}, PromisedTerm: 8, Coordinator: "b", IsCoordinator: true,
		Votes: []election.Vote{{Member: b, Position: pg.Position{Timeline: 1, LSN: 0x5000}, HasPosition: true, MayWin: true}},
	}
	fmt.Println(election.Decide(view).Action)

	view.Votes = append(view.Votes, election.Vote{Member: c, Position: pg.Position{Timeline: 1, LSN: 0x5060}, HasPosition: true, MayWin: true})
	plan := election.Decide(view)
	fmt.Println(plan.Action, plan.Winner)

	view.Phase, view.Winner, view.Self = election.PhaseWon, c, c
	fmt.Println(election.Decide(view).Action)
	// Output:
	// wait
	// name c.1
	// take-over
}
