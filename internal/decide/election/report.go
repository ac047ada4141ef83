package election

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Code is a machine-readable reason for opening an election, choosing a winner, or waiting. Codes
// are stable: new ones may be added, but none changes its meaning.
type Code string

// Reasons for opening an election.
const (
	CodeNoLeader     Code = "no-leader"     // no node holds the leader lock
	CodeMissed       Code = "missed"        // enough members suspect the leader
	CodePledgedAbove Code = "pledged-above" // a node's promised term is newer than the open election
	CodeWinnerLate   Code = "winner-late"   // the winner did not become the leader in time
	CodeChanged      Code = "changed"       // the quorum record changed after the election started
	CodeNotCaughtUp  Code = "not-caught-up" // a candidate did not catch up in time
	CodeStalled      Code = "stalled"       // a candidate got no WAL from an impaired voter, which may now win
	CodeOperator     Code = "operator"      // an operator requested or decided the election
	CodeDeposed      Code = "deposed"       // an operator deposed the leader
)

// Reasons for choosing a winner, in addition to CodeOperator.
const (
	CodeMostAdvanced Code = "most-advanced" // no valid voter has more WAL
)

// Reasons for waiting.
const (
	CodeLettingGo       Code = "letting-go"        // the leader's key was deleted, but it has not released the lock
	CodeNotRecorded     Code = "not-recorded"      // this incarnation is not recorded and has no vote
	CodeNotInElectorate Code = "not-in-electorate" // it was not recorded when the election was opened
	CodeOtherManager    Code = "other-manager"     // another node is the coordinator
	CodePromised        Code = "promised"          // this node has promised not to vote
	CodeMinInterval     Code = "min-interval"      // the last automatic failover was too recent
	CodeRefused         Code = "refused"           // the embedding program's policy refuses a failover
	CodeManual          Code = "manual"            // only an operator may start a failover
	CodeNotPromoted     Code = "not-promoted"      // the last winners could not be promoted
	CodeVotesAwaited    Code = "votes-awaited"     // waiting for running nodes to vote
	CodeVotesMissing    Code = "votes-missing"     // too few votes
	CodeInDoubt         Code = "in-doubt"          // a voter may have lost commits that a missing node has
	CodeNoPosition      Code = "no-position"       // no voter has a valid position
	CodeNoFailover      Code = "nofailover"        // no voter may win
	CodeStopped         Code = "stopped"           // the election needs a voter whose server does not start
	CodeCatchingUp      Code = "catching-up"       // an eligible node is streaming missing WAL
	CodeDiverged        Code = "diverged"          // no eligible node is known to share the most advanced node's history
	CodeWALGap          Code = "wal-gap"           // the witness lacks the WAL that the best eligible node needs next
	CodeLagUnknown      Code = "lag-unknown"       // async mode: the possible loss is unknown
	CodeLagTooLarge     Code = "lag-too-large"     // async mode: the possible loss is too large
	CodeWinnerComes     Code = "winner-comes"      // the winner is becoming the leader
)

// Verdict is the reason why a node was or was not chosen. Verdicts are stable, like codes.
type Verdict string

const (
	VerdictChosen     Verdict = "chosen"
	VerdictBehind     Verdict = "behind"       // less WAL than the winner
	VerdictAhead      Verdict = "ahead"        // more WAL than the winner, but not eligible or overruled
	VerdictPriority   Verdict = "priority"     // the same position, but a lower priority
	VerdictName       Verdict = "name"         // equal except that its name sorts later
	VerdictFailed     Verdict = "not-promoted" // the same position, but it has won before and did not open
	VerdictUnfit      Verdict = "unfit"        // the same position, but it could not serve
	VerdictNoFailover Verdict = "nofailover"   // the same position, but it may not win
	VerdictNoPosition Verdict = "no-position"  // isolated, but its data is not consistent
	VerdictMissing    Verdict = "missing"      // it has not voted
)

// Ballot is the result of an election for one recorded node.
type Ballot struct {
	Member   quorum.Member
	Position pg.Position // zero if the node has no valid position
	Priority int
	Verdict  Verdict
}

// Ballots explains, for each recorded node in order, why it was or was not chosen over winner.
func Ballots(recorded quorum.Config, votes []Vote, winner quorum.Member) []Ballot {
	var ballots []Ballot
	chosen, _ := find(votes, winner)
	for _, m := range recorded.D() {
		vote, voted := find(votes, m)
		b := Ballot{Member: m, Priority: vote.Priority, Verdict: VerdictMissing}
		if vote.HasPosition {
			b.Position = vote.Position
		}
		if voted {
			b.Verdict = verdict(vote, chosen)
		}
		ballots = append(ballots, b)
	}
	return ballots
}

func verdict(vote, chosen Vote) Verdict {
	switch c := vote.Position.Compare(chosen.Position); {
	case vote.Member == chosen.Member:
		return VerdictChosen
	case !vote.HasPosition:
		return VerdictNoPosition
	case c < 0:
		return VerdictBehind
	case c > 0:
		return VerdictAhead
	case !vote.MayWin:
		return VerdictNoFailover
	case vote.Failed > chosen.Failed:
		return VerdictFailed
	case vote.isImpaired() && vote.handicap() > chosen.handicap():
		return VerdictUnfit
	case vote.Priority < chosen.Priority:
		return VerdictPriority
	}
	return VerdictName
}

func find(votes []Vote, m quorum.Member) (Vote, bool) {
	i := slices.IndexFunc(votes, func(v Vote) bool { return v.Member == m })
	if i < 0 {
		return Vote{}, false
	}
	return votes[i], true
}
