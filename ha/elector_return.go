package ha

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// mayReturn returns nil if this node may resume its leadership without an election. The node must
// be the recorded primary, and no other node may hold the lock or have won an election. The caller
// must ensure that the server has every commit of its term: it is still running as the primary, or is
// unchanged since the clean shutdown that ended the term.
func (e *Elector) mayReturn(now Records) error {
	state := now.Failover.Value
	switch {
	case now.Leader.Held():
		return fmt.Errorf("%s holds the leader lock", now.Leader.Holder)
	case now.Quorum.Value.Primary != e.self():
		return fmt.Errorf("the recorded primary is %s", now.Quorum.Value.Primary)
	case state.Phase == stored.PhaseWon:
		return fmt.Errorf("%s has won election %d", state.Winner, state.ID)
	case clusterstate.Deposed(now):
		return fmt.Errorf("an operator has deposed the primary in election %d", state.ID)
	}
	if _, err := clusterstate.LastTerm(now); err != nil {
		return err
	}
	return nil
}

// returnToOffice lets the recorded primary reacquire the leader lock without an election, for
// example after a store outage. It uses one transaction, which fails if another node holds the lock
// or has won an election. The result is a new term on the same timeline. If an election is open,
// the term takes its ID, so that nodes that are isolated for it can follow again.
func (e *Elector) returnToOffice(ctx context.Context, now Records) (*Office, error) {
	if err := e.mayReturn(now); err != nil {
		return nil, fmt.Errorf("could not resume leadership: %w", err)
	}
	last, err := clusterstate.LastTerm(now)
	if err != nil {
		return nil, err
	}
	state := now.Failover.Value
	local := e.cfg.Memory.State()
	open := state.Phase == stored.PhaseFencing && !local.Bars(state.ID, state.Nonce)
	after := state.ID
	if !open {
		id, nonce, err := e.ownNumber(now)
		if err != nil {
			return nil, err
		}
		state = stored.FailoverState{
			Format: stored.Format, ID: id, Nonce: nonce, Manager: e.cfg.Name, Electorate: now.Quorum.Value.D(),
		}
	}
	state.Phase = stored.PhaseTaken
	state.Winner = e.self()
	state.Reason = "the recorded primary resumed its leadership"
	err = e.cfg.Effects.run("office/pledge", func() error {
		return e.cfg.Memory.Update(func(s *localstate.LocalState) {
			if open {
				s.Bind(state.ID, state.Nonce)
			} else {
				s.BindOwn(state.ID, state.Nonce, after)
			}
		})
	})
	if err != nil {
		return nil, fmt.Errorf("could not resume leadership: %w", err)
	}
	office, txn, err := e.sameTimeline(now, state, last)
	if err != nil {
		return nil, err
	}
	err = e.cfg.Effects.run("office/return", func() error {
		office.Lease, err = e.cfg.Locker.TryAcquireWith(ctx, e.cfg.Keys.Leader(), []byte(e.cfg.Name), txn)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("could not resume leadership in term %d: %w", state.ID, err)
	}
	e.cfg.Logger.InfoContext(ctx, "leadership resumed without an election", "term", state.ID, "timeline", last.Timeline)
	e.report(ElectionInfo{ID: state.ID, Step: "returned", Winner: state.Winner, Why: state.Reason})
	return office, nil
}

// ownNumber returns an ID and nonce for a term without an election. The ID is higher than every
// known election and promised term. An ID from an earlier attempt is reused if possible.
func (e *Elector) ownNumber(now Records) (id uint64, nonce string, err error) {
	local := e.cfg.Memory.State()
	lastElection := now.Failover.Value.ID
	highestPromised := now.HighestPledge()
	// The highest published promised term may be this node's own, from the earlier attempt.
	isStillNewest := local.Pledge > lastElection && local.Pledge >= highestPromised
	if local.PledgeOwn && isStillNewest {
		return local.Pledge, local.PledgeNonce, nil
	}
	nonce, err = defaults.Nonce(e.cfg.Rand)
	return max(lastElection, highestPromised, local.Pledge) + 1, nonce, err
}

// sameTimeline returns a term that continues the last term's timeline, and the transaction that
// records it. The transaction rewrites `quorum` unchanged, so that a write from the previous term
// can no longer be applied.
func (e *Elector) sameTimeline(now Records, state stored.FailoverState, last stored.Term) (*Office, dcs.Txn, error) {
	nonce, err := defaults.Nonce(e.cfg.Rand)
	if err != nil {
		return nil, dcs.Txn{}, err
	}
	next := now.Quorum.Value.Next(nonce, now.Quorum.Value.Config)
	term := stored.Term{
		ID:       state.ID,
		Primary:  e.cfg.Name,
		Timeline: last.Timeline,
		At:       e.wallText(),
		Cause:    stored.CauseReturned,
		Nonce:    state.Nonce,
	}
	// The transaction also ends any open election. Its votes would otherwise stay valid, although
	// this primary continues to commit, and could elect a leader when the lock is next lost.
	txn := newTermTxn(e.cfg.Keys, now, state, next, now.Began(term))
	return &Office{Term: state.ID, Nonce: state.Nonce, Timeline: last.Timeline, Recorded: next.Config}, txn, nil
}

// takeUp resumes a term whose `leader` key still exists, identified by the token and nonce that
// this node saved on disk. It is used after the agent restarted or the lease expired locally during
// a store outage. The server must be running as the primary of that term. One transaction moves the
// key to the Locker's session and rewrites `quorum`.
func (e *Elector) takeUp(ctx context.Context, now Records, mark localstate.OfficeMark) (*Office, error) {
	state := now.Failover.Value
	local := e.cfg.Memory.State()
	term, err := now.InOffice()
	switch {
	case err != nil:
		return nil, fmt.Errorf("could not resume term %d: %w", mark.Term, err)
	case now.Leader.Created != mark.Token || state.ID != mark.Term || state.Nonce != mark.Nonce:
		return nil, fmt.Errorf("could not resume term %d: %w: the leader lock has a different token or term", mark.Term, lock.ErrLockLost)
	case now.Quorum.Value.Primary != e.self():
		return nil, fmt.Errorf("could not resume term %d: %w: the recorded primary is %s", mark.Term, lock.ErrLockLost, now.Quorum.Value.Primary)
	case local.Pledge != mark.Term:
		return nil, fmt.Errorf("could not resume term %d: %w: this node has promised term %d", mark.Term, localstate.ErrPledged, local.Pledge)
	}
	nonce, err := defaults.Nonce(e.cfg.Rand)
	if err != nil {
		return nil, err
	}
	keys := e.cfg.Keys
	next := now.Quorum.Value.Next(nonce, now.Quorum.Value.Config)
	office := &Office{Term: mark.Term, Nonce: mark.Nonce, Timeline: term.Timeline, Recorded: next.Config}
	txn := dcs.Txn{
		If:   []dcs.Guard{now.Failover.Guard(keys.FailoverState()), now.Quorum.Guard(keys.Quorum())},
		Then: []dcs.Op{{Key: keys.Quorum(), Value: stored.Encode(next)}},
	}
	err = e.cfg.Effects.run("office/take-up", func() error {
		office.Lease, err = e.cfg.Locker.Adopt(ctx, keys.Leader(), mark.Token, []byte(e.cfg.Name), txn)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("could not resume term %d: %w", mark.Term, err)
	}
	e.cfg.Logger.InfoContext(ctx, "leadership resumed with the existing leader lock", "term", mark.Term, "timeline", term.Timeline)
	e.report(ElectionInfo{ID: mark.Term, Step: "taken up", Winner: state.Winner})
	return office, nil
}
