package election_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/pg"
)

func voter(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// voteAt completes a vote of an eligible node.
func voteAt(node string, lsn pg.LSN, vote election.Vote) election.Vote {
	vote.Member, vote.Position, vote.Lineage = voter(node), pg.Position{Timeline: 1, LSN: lsn}, pg.Lineage{Timeline: 1}
	vote.HasPosition, vote.MayWin = true, true
	return vote
}

func electionOfThree(votes ...election.Vote) election.View {
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: voter("a"), K: 1, Members: []quorum.Member{voter("b"), voter("c")}}
	return election.View{
		Self: voter("a"), Recorded: recorded, ID: 8, PromisedTerm: 8, Phase: election.PhaseFencing, Electorate: recorded.D(), RunningNodes: recorded.D(),
		Votes: votes, Deadline: 10 * time.Second, TTL: 10 * time.Second, Coordinator: "a", IsCoordinator: true,
	}
}

func TestChooseWithImpairedVoters(t *testing.T) {
	t.Parallel()
	sound, stopped, unfit := election.Vote{}, election.Vote{Stopped: true, Delayed: true}, election.Vote{Unfit: "no sessions", Priority: 9}
	for name, c := range map[string]struct {
		votes       []election.Vote
		early, late string // the action and the winner, before and after the deadline
	}{
		"a stopped voter is ignored":      {[]election.Vote{voteAt("a", 9, stopped), voteAt("b", 5, sound), voteAt("c", 7, sound)}, "name c", "name c"},
		"an unfit voter is ignored":       {[]election.Vote{voteAt("a", 9, unfit), voteAt("b", 7, sound), voteAt("c", 5, sound)}, "name b", "name b"},
		"a stopped voter is needed":       {[]election.Vote{voteAt("a", 9, stopped), voteAt("b", 5, sound)}, "wait ", "wait "},
		"an unfit voter is needed":        {[]election.Vote{voteAt("b", 9, unfit), voteAt("c", 5, sound)}, "catch-up c", "name b"},
		"the catch-up advances":           {[]election.Vote{voteAt("b", 9, unfit), voteAt("c", 5, election.Vote{Advancing: true})}, "catch-up c", "catch-up c"},
		"an unfit voter loses the tie":    {[]election.Vote{voteAt("b", 5, unfit), voteAt("c", 5, sound)}, "name c", "name c"},
		"a stopped voter loses the tie":   {[]election.Vote{voteAt("b", 5, stopped), voteAt("c", 5, unfit)}, "name c", "name c"},
		"a failed winner loses the tie":   {[]election.Vote{voteAt("b", 5, election.Vote{Failed: 1}), voteAt("c", 5, unfit)}, "name c", "name c"},
		"all voters are unfit":            {[]election.Vote{voteAt("b", 5, unfit), voteAt("c", 7, unfit)}, "name c", "name c"},
		"doubtful votes do not suffice":   {[]election.Vote{voteAt("a", 9, stopped), voteAt("b", 5, election.Vote{Doubt: "reboot"}), voteAt("c", 5, sound)}, "wait ", "wait "},
		"only the stopped one is ignored": {[]election.Vote{voteAt("a", 9, stopped), voteAt("b", 7, unfit), voteAt("c", 5, sound)}, "catch-up c", "name b"},
	} {
		v := electionOfThree(c.votes...)
		for _, want := range []string{c.early, c.late} {
			plan := election.Choose(v)
			require.Equal(t, want, string(plan.Action)+" "+plan.Winner.Node, "%s after %s", name, v.TimeInPhase)
			require.False(t, plan.Lossy, name)
			v.TimeInPhase, v.TimeSinceLastChange = time.Minute, time.Minute
		}
	}
}

// TestImpairedVotersLoseNoCommit verifies that the winner has all WAL that k+1 nodes have.
func TestImpairedVotersLoseNoCommit(t *testing.T) {
	t.Parallel()
	r, ignored := rand.New(rand.NewPCG(1, 2)), 0
	for range 20000 {
		v := electionOfThree()
		v.Recorded.Members = append(v.Recorded.Members, []quorum.Member{voter("d"), voter("e")}[:r.IntN(3)]...)
		v.Recorded.K, v.TimeInPhase = r.IntN(3), time.Duration(r.IntN(2))*time.Minute
		held := map[quorum.Member]pg.LSN{}
		for _, m := range v.Recorded.D() {
			if held[m] = pg.LSN(1 + r.Uint64N(4)); m == v.Recorded.Primary {
				held[m] = 4
			}
			if faults := []election.Vote{{}, {}, {Stopped: true}, {Unfit: "x"}, {Failed: 1}, {Delayed: true}}; r.IntN(4) > 0 {
				v.Votes = append(v.Votes, voteAt(m.Node, held[m], faults[r.IntN(len(faults))]))
			}
		}
		plan := election.Choose(v)
		if plan.Action != election.Name {
			continue
		}
		ahead := 0
		for _, lsn := range held {
			if lsn > held[plan.Winner] {
				ahead++
			}
		}
		require.LessOrEqual(t, ahead, v.Recorded.K, "%v: %+v", plan, v)
		for _, vote := range v.Votes {
			if vote.Position.LSN > held[plan.Winner] {
				ignored++
			}
		}
	}
	require.Positive(t, ignored)
}

func TestStoppedVoterVotesAgain(t *testing.T) {
	t.Parallel()
	v := electionOfThree(voteAt("a", 9, election.Vote{Stopped: true}))
	require.Equal(t, election.CodeStopped, election.Decide(v).Code)
	v.Manual = true
	require.Equal(t, election.CodeManual, election.Decide(v).Code, "a winner would block pghad failover")
	v.Manual, v.MustVoteAgain = false, true
	require.Equal(t, election.CastVote, election.Decide(v).Action)
	v.MustVoteAgain, v.TimeInPhase = false, time.Minute
	require.Equal(t, election.Open, election.Decide(v).Action)
}

func TestLateWinnerDoesNotBlockTheOthers(t *testing.T) {
	t.Parallel()
	v := electionOfThree()
	v.Phase, v.Winner = election.PhaseWon, v.Self
	require.Equal(t, election.TakeOver, election.Decide(v).Action)
	v.TimeInPhase = time.Minute
	require.Equal(t, election.CodeWinnerLate, election.Decide(v).Code)
	v.RunningNodes = []quorum.Member{v.Self}
	require.Equal(t, election.TakeOver, election.Decide(v).Action, "no other node could do better")
}

func TestImpairedSourceWinsOnlyANewElection(t *testing.T) {
	t.Parallel()
	v := electionOfThree(voteAt("a", 9, election.Vote{Unfit: "no sessions"}), voteAt("b", 5, election.Vote{}))
	v.TimeInPhase = v.Deadline + time.Second
	plan := election.Decide(v)
	require.Equal(t, election.Open, plan.Action)
	require.Equal(t, election.CodeStalled, plan.Code)
	v.TimeInPhase, v.Stalled = 0, true
	plan = election.Decide(v)
	require.Equal(t, election.Name, plan.Action)
	require.Equal(t, voter("a"), plan.Winner)
}

// A candidate that has replayed some WAL counts as advancing until it votes again.
func TestCatchUpThatStopsHalfwayEndsWithANewElection(t *testing.T) {
	t.Parallel()
	former := voteAt("a", 9, election.Vote{Doubt: "crash", Failed: 1})
	candidate := voteAt("b", 5, election.Vote{Doubt: "reboot", Advancing: true})
	third := voteAt("c", 1, election.Vote{Doubt: "reboot"})
	for name, votes := range map[string][]election.Vote{
		"all members have voted": {former, candidate, third},
		"a member is missing":    {former, candidate},
	} {
		view := electionOfThree(votes...)
		view.TimeInPhase = time.Hour
		view.TimeSinceLastChange = time.Hour
		require.Equal(t, election.CatchUp, election.Choose(view).Action, name)
		require.Equal(t, election.CodeNotCaughtUp, election.Decide(view).Code, name)
	}
}

func TestElectionIsNotReopenedWhileTheFormerPrimaryYields(t *testing.T) {
	t.Parallel()
	view := electionOfThree(voteAt("a", 9, election.Vote{Doubt: "crash"}), voteAt("b", 5, election.Vote{}))
	view.RunningNodes = nil
	view.TimeInPhase = time.Hour
	view.TimeSinceLastChange = view.Deadline + time.Second // the wait for the vote of c is over
	require.Equal(t, election.CodeCatchingUp, election.Decide(view).Code)
}

func TestAsyncModeGivesUpOnlyUnreachableWAL(t *testing.T) {
	t.Parallel()
	v := electionOfThree(voteAt("a", 9, election.Vote{Unfit: "no sessions"}), voteAt("b", 5, election.Vote{}), voteAt("c", 4, election.Vote{}))
	v.Recorded.Mode, v.Recorded.K, v.Published, v.MaxLag = quorum.ModeAsync, 0, v.Votes[0].Position, 4
	require.Equal(t, election.CatchUp, election.Choose(v).Action)
	v.TimeInPhase = time.Minute
	require.Equal(t, voter("b"), election.Choose(v).Winner)
	require.True(t, election.Choose(v).Lossy)
	v.MaxLag = 3
	require.Equal(t, voter("a"), election.Choose(v).Winner)
}

func TestVoterThatCommitsNeedIsNotIgnored(t *testing.T) {
	t.Parallel()
	v := electionOfThree(voteAt("a", 9, election.Vote{Unfit: "no sessions"}), voteAt("b", 5, election.Vote{}))
	v.Recorded.Members = v.Recorded.Members[:1]
	require.Equal(t, election.CatchUp, election.Choose(v).Action, "a would have to be rewound first")
}

func TestOverrulePassesOverStoppedVoters(t *testing.T) {
	t.Parallel()
	v := electionOfThree(voteAt("a", 9, election.Vote{Stopped: true}), voteAt("b", 5, election.Vote{}))
	override, err := election.Overrule(v, "", nil)
	require.NoError(t, err)
	require.Equal(t, pg.LSN(5), override.Position.LSN)
}

func TestFormerPrimaryWinsATie(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(former, other *election.Vote)
		winner string
	}{
		"equal":          {func(_, _ *election.Vote) {}, "z"},
		"less WAL":       {func(former, _ *election.Vote) { former.Position.LSN-- }, "b"},
		"lower priority": {func(_, other *election.Vote) { other.Priority++ }, "b"},
		"nofailover":     {func(former, _ *election.Vote) { former.MayWin = false }, "b"},
		"crashed":        {func(former, _ *election.Vote) { former.Doubt = "crash" }, "b"},
		"unfit":          {func(former, _ *election.Vote) { former.Unfit = "no sessions" }, "b"},
	} {
		former := voteAt("z", 5, election.Vote{})
		other := voteAt("b", 5, election.Vote{})
		c.change(&former, &other)
		view := electionOfThree(former, other, voteAt("c", 1, election.Vote{}))
		view.Recorded.Primary = former.Member
		require.Equal(t, voter(c.winner), election.Choose(view).Winner, name)
	}
}
