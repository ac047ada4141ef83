package election

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Override is what an open election comes to if an operator decides it.
type Override struct {
	Winner   quorum.Member
	Position pg.Position // of the winner
	Votes    int         // that count
	Needed   int
	Ballots  []Ballot
	// Missing are those without a vote where that matters: nothing fences them. The
	// operator states that they are off.
	Missing []quorum.Member
	// Lossy: commits that were acknowledged may be lost. Of is who is known to hold
	// the most beside the winner, At what, Bytes how much of that the winner does not
	// hold. Unknown: nothing is known of what it holds, or it is on another timeline.
	Lossy   bool
	Of      quorum.Member
	At      pg.Position
	Bytes   uint64
	Unknown bool
}

// Overrule says what comes of it if an operator names candidate (a node's name;
// "": the best) in an open election. known is what is known of those who have not
// voted. An error says why that one cannot be named at all.
//
// Without a loss an operator decides nothing that the nodes might not: R votes have
// been given, and no voter holds more than the candidate, which may be one that
// wins no election by itself.
func Overrule(v View, candidate string, known map[quorum.Member]pg.Position) (Override, error) {
	switch {
	case v.LeaderPresent:
		return Override{}, errors.New("there is a leader")
	case v.LettingGo != "":
		return Override{}, fmt.Errorf("the key of `leader` was deleted, and %s, which held it, has not released it yet", v.LettingGo)
	case v.Phase == PhaseWon:
		return Override{}, fmt.Errorf("%s has won election %d and is to become leader", v.Winner, v.ID)
	case v.Phase != PhaseFencing:
		return Override{}, errors.New("no election is open")
	}
	counted, missing := count(v.Recorded, v.Votes)
	winner, err := candidateOf(v, ranked(counted), candidate)
	if err != nil {
		return Override{}, err
	}
	_, doubted := v.doubted(counted, missing)
	byPrimary := slices.ContainsFunc(counted, func(vote Vote) bool { return vote.Member == v.Recorded.Primary && vote.HasPosition })
	o := Override{
		Winner: winner.Member, Position: winner.Position, Votes: len(counted), Needed: v.Recorded.R(),
		Ballots: Ballots(v.Recorded, v.Votes, winner.Member),
	}
	if len(counted) < v.Recorded.R() && !byPrimary || doubted || len(v.MissingRequired()) > 0 {
		o.Lossy, o.Missing = true, missing
	}
	holdings := map[quorum.Member]pg.Position{}
	for _, vote := range counted {
		if vote.HasPosition && vote.Position.Compare(winner.Position) > 0 {
			o.Lossy = true
			holdings[vote.Member] = vote.Position
		}
	}
	for _, m := range o.Missing {
		holdings[m] = known[m]
	}
	if o.Lossy {
		o.name(v.Recorded, holdings)
	}
	return o, nil
}

// Replace says what comes of it if an operator has a node lead with data that is not recorded, in place of
// all recorded copies. known is what is known of these, and of other nodes. Nothing isolates the recorded
// nodes that have not voted: the operator states that they are off.
func Replace(v View, candidate quorum.Member, position pg.Position, known map[quorum.Member]pg.Position) Override {
	counted, missing := count(v.Recorded, v.Votes)
	o := Override{
		Winner: candidate, Position: position, Votes: len(counted), Needed: v.Recorded.R(), Lossy: true,
		Ballots: Ballots(v.Recorded, v.Votes, candidate),
		Missing: slices.DeleteFunc(missing, func(m quorum.Member) bool { return slices.Contains(v.Gone, m) }),
	}
	o.name(v.Recorded, known)
	return o
}

// candidateOf is the vote of who is to be named.
func candidateOf(v View, held []Vote, candidate string) (Vote, error) {
	if candidate == "" {
		if len(held) == 0 {
			return Vote{}, errors.New("there is no vote with a position that counts")
		}
		if i := slices.IndexFunc(held, func(vote Vote) bool { return vote.MayWin }); i >= 0 {
			return held[i], nil
		}
		return held[0], nil
	}
	if i := slices.IndexFunc(held, func(vote Vote) bool { return vote.Member.Node == candidate }); i >= 0 {
		return held[i], nil
	}
	switch {
	case !slices.ContainsFunc(v.Recorded.D(), func(m quorum.Member) bool { return m.Node == candidate }):
		return Vote{}, fmt.Errorf("%s is not one of the recorded members of %s", candidate, v.Recorded)
	case slices.ContainsFunc(v.Votes, func(vote Vote) bool { return vote.Member.Node == candidate }):
		return Vote{}, fmt.Errorf("%s has voted without a position: its copy does not count", candidate)
	}
	return Vote{}, fmt.Errorf("%s has not voted in election %d", candidate, v.ID)
}

// name finds the one beside the winner that is known to hold the most: what is lost
// is named after it. The recorded primary comes first among equals.
func (o *Override) name(recorded quorum.Config, holdings map[quorum.Member]pg.Position) {
	for _, m := range recorded.D() {
		at, ok := holdings[m]
		if ok && (o.Of == (quorum.Member{}) || at.Compare(o.At) > 0) {
			o.Of, o.At = m, at
		}
	}
	switch {
	case o.At == (pg.Position{}), o.At.Timeline > o.Position.Timeline:
		o.Unknown = true
	case o.At.Compare(o.Position) > 0:
		o.Bytes = uint64(o.At.LSN - o.Position.LSN)
	}
}
