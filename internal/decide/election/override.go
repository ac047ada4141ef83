package election

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Override is the result of an operator deciding an open election.
type Override struct {
	Winner   quorum.Member
	Position pg.Position // the winner's position
	Votes    int         // the number of valid votes
	Needed   int
	Ballots  []Ballot
	// Missing lists the nodes that have not voted, if their absence affects the result. They are
	// not isolated, so the operator must assert that they are down.
	Missing []quorum.Member
	// Lossy is true if acknowledged commits may be lost. The field Of names the most advanced known
	// node other than the winner, the field At is that node's position, and Bytes is the winner's
	// lag behind that position. Unknown is true if the position is unknown or on a newer timeline.
	Lossy   bool
	Of      quorum.Member
	At      pg.Position
	Bytes   uint64
	Unknown bool
}

// Overrule returns the result of an operator naming the winner of an open election. The candidate
// argument is a node name, or "" for the best voter. The known argument holds the last known
// positions of nodes that have not voted. Overrule returns an error if the candidate cannot be
// named at all.
//
// The result is lossless only if the nodes could have decided the election themselves: there are
// enough votes, and no voter is ahead of the candidate. The operator may choose a candidate that
// would never win automatically.
func Overrule(v View, candidate string, known map[quorum.Member]pg.Position) (Override, error) {
	switch {
	case v.LeaderPresent:
		return Override{}, errors.New("there is a leader")
	case v.FormerLockHolder != "":
		return Override{}, fmt.Errorf("the leader lock's key was deleted, but its holder %s has not released the lock yet", v.FormerLockHolder)
	case v.Phase == PhaseWon:
		return Override{}, fmt.Errorf("%s has won election %d and is becoming the leader", v.Winner.Node, v.ID)
	case v.Phase != PhaseFencing:
		return Override{}, errors.New("no election is open")
	}
	counted, missing := count(v.Recorded, v.Votes)
	winner, err := candidateOf(v, rankVotes(counted), candidate)
	if err != nil {
		return Override{}, err
	}
	_, doubtNeedsMoreVotes := v.awaitDoubtful(counted, missing)
	// The recorded primary has every commit, so its vote is enough.
	primaryVoted := slices.ContainsFunc(counted, func(vote Vote) bool {
		return vote.Member == v.Recorded.Primary && vote.HasPosition
	})
	tooFewVotes := len(counted) < v.requiredVotes() && !primaryVoted
	o := Override{
		Winner: winner.Member, Position: winner.Position, Votes: len(counted), Needed: v.requiredVotes(),
		Ballots: Ballots(v.Recorded, v.Votes, winner.Member),
	}
	// In each of these cases, a node that has not voted may be the only one that has some commit.
	if tooFewVotes || doubtNeedsMoreVotes || len(v.MissingRequired()) > 0 {
		o.Lossy = true
		o.Missing = missing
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

// Replace returns the result of an operator choosing a node that has no valid vote, so that its
// data replaces the data of all recorded nodes. The known argument holds the last known
// positions of the other nodes. Recorded nodes that have not voted are not isolated, so the
// operator must assert that they are down.
func Replace(v View, candidate quorum.Member, position pg.Position, known map[quorum.Member]pg.Position) Override {
	counted, missing := count(v.Recorded, v.Votes)
	o := Override{
		Winner: candidate, Position: position, Votes: len(counted), Needed: v.requiredVotes(), Lossy: true,
		Ballots: Ballots(v.Recorded, v.Votes, candidate),
		Missing: slices.DeleteFunc(missing, func(m quorum.Member) bool { return m == candidate || v.hasNewIncarnation(m) }),
	}
	o.name(v.Recorded, known)
	return o
}

// candidateOf returns the vote of the requested candidate.
func candidateOf(v View, ranked []Vote, candidate string) (Vote, error) {
	ranked = slices.DeleteFunc(ranked, func(vote Vote) bool { return vote.Member.IsWitness() })
	if candidate == "" {
		if len(ranked) == 0 {
			return Vote{}, errors.New("no voter has a data directory with a valid WAL position")
		}
		if i := slices.IndexFunc(ranked, func(vote Vote) bool { return vote.MayWin && !vote.Stopped }); i >= 0 {
			return ranked[i], nil
		}
		return ranked[0], nil
	}
	if i := slices.IndexFunc(ranked, func(vote Vote) bool { return vote.Member.Node == candidate }); i >= 0 {
		return ranked[i], nil
	}
	isWitness := slices.ContainsFunc(v.Recorded.Members, func(m quorum.Member) bool {
		return m.Node == candidate && m.IsWitness()
	})
	switch {
	case isWitness:
		return Vote{}, fmt.Errorf("%s is a witness and cannot be promoted", candidate)
	case !slices.ContainsFunc(v.recordedNodes(), func(m quorum.Member) bool { return m.Node == candidate }):
		return Vote{}, fmt.Errorf("%s is not a member of the recorded quorum %s", candidate, v.Recorded)
	case slices.ContainsFunc(v.Votes, func(vote Vote) bool { return vote.Member.Node == candidate }):
		return Vote{}, fmt.Errorf("%s voted without a WAL position because its data is not consistent", candidate)
	}
	return Vote{}, fmt.Errorf("%s has not voted in election %d", candidate, v.ID)
}

// name finds the most advanced node in the holdings argument, and sets the fields Of and At and the
// size of the loss accordingly.
func (o *Override) name(recorded quorum.Config, holdings map[quorum.Member]pg.Position) {
	for _, m := range recorded.D() {
		at, ok := holdings[m]
		if ok && (o.Of == (quorum.Member{}) || at.Compare(o.At) > 0) {
			o.Of = m
			o.At = at
		}
	}
	switch {
	case o.At == (pg.Position{}), o.Position.LSN == 0, o.At.Timeline > o.Position.Timeline:
		o.Unknown = true
	case o.At.Compare(o.Position) > 0:
		o.Bytes = uint64(o.At.LSN - o.Position.LSN)
	}
}
