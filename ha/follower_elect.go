package ha

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/ha/election"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// elect prepares the server for an election, as decided by package follow, and runs one step of the
// Elector. A voter does not stream, so the node releases the lock quorum/members/<host>. It
// normally does so before it votes, but postpones the release until after the election if clients
// are waiting. The node remains a recorded member.
func (f *follower) elect(ctx context.Context, v observation, urgent bool) (won *Office, pause time.Duration, err error) {
	view := f.leaderlessView(v, urgent)
	plan := follow.Elect(view)
	f.why = plan.Why
	if plan.Action == follow.Depose {
		return f.vote(ctx, v, shortPause)
	}
	if plan.Action == follow.Promised {
		return f.vote(ctx, v, min(view.Promised, f.cfg.Timing.Observe))
	}
	if !urgent {
		f.publisher.releaseMemberLock(ctx)
	}
	if plan.Action != follow.Stay && plan.Action != follow.Wait {
		f.server.detached()
	}
	switch plan.Action {
	case follow.RestoreOldData:
		return nil, 0, f.restoreOldData(ctx, plan.Why)
	case follow.Abstain:
		return nil, f.cfg.Timing.Observe, errors.Join(plan.Err, f.leaveElection(ctx))
	case follow.Wait:
		return nil, shortPause, nil
	case follow.StayIsolated:
		if err := f.isolate(ctx, v); err != nil && !f.dataUnusable(err) {
			f.cfg.Logger.WarnContext(ctx, "could not prepare the server to follow the new primary", "error", err)
		}
	case follow.StartAlone:
		if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
			return nil, 0, errors.Join(err, f.leaveElection(ctx))
		}
	default: // the server is ready
	}
	won, pause, err = f.vote(ctx, v, shortPause)
	if errors.Is(err, ErrRolledBack) {
		return nil, 0, f.beginIncarnation(ctx, v, 0, err)
	}
	return won, pause, err
}

// vote runs one step of the Elector. It returns the pause argument, or zero if the next step can
// run immediately.
func (f *follower) vote(ctx context.Context, v observation, pause time.Duration) (*Office, time.Duration, error) {
	out, err := f.elector.Step(ctx, v.records)
	if out.Plan.Action == election.CastVote || out.Plan.Action == election.CatchUp {
		f.server.detached() // the server may have been isolated
	}
	f.why = out.Plan.Why
	if out.Office != nil || out.Again {
		pause = 0
	}
	return out.Office, pause, err
}

// leaveElection gives up the coordinator role if this node holds it. The node has no server to vote
// with, so it might never reach the step that names a winner.
func (f *follower) leaveElection(ctx context.Context) error {
	ctx, cancel := f.request(ctx, "leaving the election")
	defer cancel()
	return f.elector.Leave(ctx)
}

// stand executes the plan for a standby that has no leader to follow. It keeps the server running.
func (f *follower) stand(ctx context.Context, v observation) (time.Duration, error) {
	local := f.memory.State()
	plan := follow.Stand(follow.Alone{
		Replica: f.replicaState(v), Stateless: local.Incarnation == "" && v.data == role.DataPresent && !local.Creating,
		NoStore: v.storeErr != nil, OldData: local.Aside == rejoin.AsideVote,
	})
	switch plan.Action {
	case follow.Begin:
		return 0, f.beginIncarnation(ctx, v, 0, errors.New(plan.Why))
	case follow.Again:
		return 0, f.startStandby(ctx, f.server.following.Upstream)
	case follow.StartAlone:
		f.server.detached()
		return 0, f.startStandby(ctx, pg.Upstream{})
	default:
		return f.cfg.Timing.Observe, nil
	}
}
