package ha

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// elect is the reconcile step of a node without a working leader. It returns the node's term if the
// node has won the election. For the abstains argument, see leader.abstains.
func (f *follower) elect(ctx context.Context, v observation, urgent, abstains bool) (won *Office, out outcome, err error) {
	plan := follow.Elect(f.leaderlessView(v, urgent, abstains))
	switch plan.Action { // The server keeps streaming in these two cases.
	case follow.Depose:
		return f.vote(ctx, v.records, shortPause)
	case follow.Promised:
		return f.vote(ctx, v.records, min(plan.For, f.cfg.Timing.Observe))
	default:
	}
	// A voter does not stream, so it releases the lock quorum/members/<host>, although it remains a
	// recorded member. If clients are waiting, it does so after the election.
	if !urgent {
		f.publisher.releaseMemberLock(ctx)
	}
	if plan.Action != follow.Stay && plan.Action != follow.Wait {
		f.server.clearUpstream()
	}
	switch plan.Action {
	case follow.RestoreOldData:
		return nil, outcome{why: plan.Why}, f.restoreOldData(ctx, plan.Why)
	case follow.Abstain:
		return nil, f.later().withReason(plan.Why), errors.Join(plan.Err, f.leaveElection(ctx))
	case follow.Wait:
		return nil, soon().withReason(plan.Why), nil
	case follow.MarkConsistent:
		return nil, outcome{}, f.markConsistent()
	case follow.StayIsolated:
		if err := f.isolate(ctx, plan.Isolation); err != nil && !f.dataUnusable(err) {
			f.cfg.Logger.WarnContext(ctx, "could not prepare the server to follow the new primary", "error", err)
		}
	case follow.StartAlone:
		if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
			// The node gives up the coordinator role whether or not it was able to vote.
			voteErr := f.voteWithoutServer(ctx, v.records)
			leaveErr := f.leaveElection(ctx)
			return nil, outcome{}, errors.Join(err, voteErr, leaveErr)
		}
	default: // the server is ready
	}
	won, out, err = f.vote(ctx, v.records, shortPause)
	if errors.Is(err, ErrRolledBack) {
		return nil, outcome{why: out.why}, f.beginIncarnation(ctx, noTerm(v.records), 0, err)
	}
	return won, out, err
}

// leaderlessView builds the input for follow.Elect.
func (f *follower) leaderlessView(v observation, urgent, abstains bool) follow.Leaderless {
	state := v.records.Failover.Value
	local := f.memory.State()
	view := follow.Leaderless{
		Replica:         f.replicaState(v),
		LeaderSuspected: v.records.Leader.Held(),
		WasIsolated:     abstains,
		Promised:        f.promiseLeft(),
		Data:            v.data == role.DataPresent || belowMinRecoveryPoint(local),
		Aside:           f.oldData(v.server.Ended() && v.disk.Kept, 0),
		Own:             state.Winner == f.self(),
		CanWait:         urgent && f.othersCanAck(v.records),
		Chosen:          clusterstate.ChosenByOperator(v.records) == f.self() && !local.Copying,
	}
	if view.Own || state.Phase == stored.PhaseWon {
		view.Winner = state.Winner.Node
	}
	return view
}

// vote runs one step of the Elector. The outcome has the given pause, unless the next step can run
// immediately.
func (f *follower) vote(ctx context.Context, records Records, pause time.Duration) (*Office, outcome, error) {
	result, err := f.elector.Step(ctx, records)
	plan := result.Plan
	if plan.Action == election.CastVote || plan.Action == election.CatchUp {
		f.server.clearUpstream() // the server may have been isolated
	}
	if plan.Action == election.TakeOver && !slices.Contains(f.unopened, plan.ID) {
		f.unopened = append(f.unopened, plan.ID)
	}
	if result.Office != nil {
		f.preserved = ""
	}
	if result.Office != nil || result.Again {
		pause = 0
	}
	return result.Office, outcome{pause: pause, why: plan.Why}, err
}

// noteOpenAccess forgets this node's failures as a winner once a primary accepts connections.
func (f *follower) noteOpenAccess(v observation) {
	published := v.records.Status.Value
	openHere := v.server.IsPrimary() && v.server.GateOpen
	openOnLeader := published.Gate == "open" && published.Term == v.records.Failover.Value.ID
	if openHere || openOnLeader {
		f.unopened = nil
	}
}

// voteWithoutServer lets the Elector vote from the files once the server has failed to start several
// times. The other nodes may need that vote although this node cannot be promoted.
func (f *follower) voteWithoutServer(ctx context.Context, records Records) error {
	if !f.cfg.Postgres.Supports(pg.FeatureStoppedPosition) || f.server.starts.failed < immediateStarts {
		return nil
	}
	if !slices.Contains(clusterstate.MissingVotes(records), f.self()) {
		return nil
	}
	_, _, err := f.vote(ctx, records, 0)
	return err
}

// leaveElection gives up the coordinator role if this node holds it. The node has no server to vote
// with, so it might never reach the step that names a winner.
func (f *follower) leaveElection(ctx context.Context) error {
	ctx, cancel := f.request(ctx, "leaving the election")
	defer cancel()
	return f.elector.Leave(ctx)
}
