package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/pg"
)

// follower is the part of a node that is active while the node is not the leader. It streams from
// the leader, votes if there is no leader, or waits. Only the loop's goroutine uses it.
type follower struct {
	*env

	server    *server
	publisher *publisher
	slots     *slotManager
	access    *reach.Access
	primary   *reach.Primary
	duplicate *duplicateDetector
	// promiser answers promise requests. It is called from other goroutines.
	promiser *writelease.Promiser
	// showCopying publishes that the node is about to copy data.
	showCopying func(ctx context.Context, v observation, why string)
	// showProgress publishes the progress of the copy. A nil value clears it with the next update.
	showProgress func(ctx context.Context, v observation, now *record.Progress)

	// findPrimary queries the servers of a standby cluster's source.
	findPrimary func(ctx context.Context, v observation) *follow.Primary

	primaryServer follow.Pointed // the last known address of the primary of a term

	replica follow.State
	renewed func()    // notifies the operator that the requested re-clone has started
	failing time.Time // wall-clock time of the first of the consecutive copy failures
	why     string    // the reason for waiting in this reconcile step
	idle    bool      // this step had nothing to do or wait for
}

// startStandby starts the server as a standby of up, or as an isolated standby if up is zero.
func (f *follower) startStandby(ctx context.Context, up pg.Upstream) error {
	err := f.server.startStandby(ctx, up)
	if cutOff := errors.Is(err, errStart) && errors.Is(err, context.DeadlineExceeded); err == nil || cutOff {
		f.replica.Copies.Ran(!cutOff)
	}
	return err
}

// dataReplaced resets the state after the data directory was replaced. The fresh argument is true
// for a new copy whose server has not run yet.
func (f *follower) dataReplaced(fresh bool) {
	f.server.starts = starts{}
	f.replica.DataReplaced(fresh)
}

// followedTerm is the term of the leader that this node follows. Its ID is zero in a standby
// cluster.
type followedTerm struct {
	record.Term

	nonce  string // the nonce of the term's election
	system string // the cluster's system identifier
}

// currentTerm returns the current term, or an error if there is none.
func (v observation) currentTerm() (followedTerm, error) {
	term, err := v.records.InOffice()
	return followedTerm{term, v.records.Failover.Value.Nonce, v.records.Initialize.Value}, err
}

// follow works toward streaming from the leader, as far as the recorded term, the leader's timeline
// and the node's own history allow.
func (f *follower) follow(ctx context.Context, v observation, urgent bool) (time.Duration, error) {
	if !urgent && !f.counts(v) {
		f.publisher.releaseMemberLock(ctx)
	}
	term, err := v.currentTerm()
	if err != nil {
		return shortPause, err
	}
	to, why, unknown := f.chooseUpstream(v, term)
	view := f.view(v, term, to)
	view.Why, view.Unknown = why, unknown
	view.CanWait = urgent && f.othersCanAck(v)
	return f.step(ctx, v, term, view, f.replica.Step)
}

// step executes the plan of package follow. If the plan is a request for information, step adds the
// result to the view and decides again. The term argument is zero in a standby cluster.
func (f *follower) step(ctx context.Context, v observation, term followedTerm, view follow.View, decide func(follow.View) follow.Plan) (time.Duration, error) {
	for {
		plan := decide(view)
		to := view.Target()
		f.why = plan.Why
		switch plan.Action {
		case follow.CheckData:
			_, err := f.cfg.Postgres.OnDisk(ctx)
			view.DataChecked, view.Deleted = true, errors.Is(err, pg.ErrNoData)
		case follow.Isolate:
			if err := f.isolate(ctx, v); err != nil && !f.dataUnusable(err) {
				return shortPause, err
			}
			view.Isolated = f.isolated(ctx, v)
		case follow.Identify:
			view.Remote, view.RemoteErr = f.identify(ctx, term.system, to)
		case follow.CheckStream:
			view.Checked, view.Found = true, f.checkStream(ctx, to.Upstream, view.Holds())

		case follow.FindPrimary:
			view.Primary = f.findPrimary(ctx, v)

		case follow.Keep:
			return f.keepFollowing(ctx, v, term)
		case follow.Count:
			return 0, f.markConsistent()
		case follow.Refuse:
			return f.cfg.Timing.Observe, fmt.Errorf("%w: %s", ErrPledged, plan.Why)
		case follow.Begin: // the data's incarnation and promised term are unknown
			return 0, f.beginIncarnation(ctx, v, 0, errors.New(plan.Why))
		case follow.Preserve:
			return 0, f.preserve(ctx, plan.Why)
		case follow.ReuseData:
			return 0, f.reuseData(ctx)
		case follow.RestoreOldData:
			return 0, f.restoreOldData(ctx, plan.Why)
		case follow.DeleteOldData:
			return 0, f.server.deleteOldData(ctx)

		case follow.Adopt:
			return 0, f.continueFollowing(ctx, term, to)
		case follow.Point:
			return 0, f.startFollowing(ctx, term, to)
		case follow.Start:
			return 0, f.startAndFollow(ctx, term, to)
		case follow.StayIsolated:
			return 0, f.isolate(ctx, v)

		case follow.Forget:
			f.server.detached()
			return 0, nil
		case follow.Again:
			return 0, f.startAgain(ctx, to.Upstream)
		case follow.Stop:
			f.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", plan.Why)
			return 0, f.server.stop(ctx, pg.StopImmediate)
		case follow.Restart:
			return shortPause, f.restartForStream(ctx, to.Upstream, view.Recorded && view.CommitsWait)
		case follow.Blocked:
			f.cfg.Logger.WarnContext(ctx, "replication cannot start although the primary is reachable", "primary", to.Upstream.Address(), "reason", f.replica.Stream.Trouble)
			return shortPause, nil
		case follow.Replay:
			return shortPause, f.replayAtOnce(ctx, to.Upstream, plan.Why)
		case follow.Delay:
			return shortPause, f.replayLater(ctx, to.Upstream)

		case follow.Rewind, follow.Clone:
			if !plan.From.IsZero() {
				to.Upstream = plan.From
			}
			return 0, f.rebuild(ctx, v, term, to, plan)
		case follow.Later:
			return shortPause, loggedError{errors.New(plan.Why)}
		case follow.Beside:
			return 0, f.copyBeside(ctx, v, term, to, plan.Why)
		case follow.Ask:
			return shortPause, f.ask(term)
		default:
			return shortPause, plan.Err
		}
	}
}

// continueFollowing saves the term as the node's promised term and records the upstream, without
// affecting the server.
func (f *follower) continueFollowing(ctx context.Context, term followedTerm, to follow.Pointed) error {
	if err := f.promiseTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	f.cfg.Logger.InfoContext(ctx, "still following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline)
	return nil
}

// setFollowing records the upstream of the server. It clears the pending request to discard the
// data, and any rewind failure.
func (f *follower) setFollowing(to follow.Pointed) {
	f.server.following = to
	f.replica.UpstreamSet()
}

// keepFollowing performs the routine work of a replica that is streaming or about to stream.
func (f *follower) keepFollowing(ctx context.Context, v observation, term followedTerm) (time.Duration, error) {
	if v.server.StreamsFrom(f.server.following.Upstream) {
		f.copiesWork(ctx)
	}
	if f.counts(v) {
		if err := errors.Join(f.rememberTimeline(v), f.doubts.Dispel(f.memory, v.server.Held(), term.Term, v.records.Status)); err != nil {
			return 0, err
		}
		f.publisher.takeMemberLock(ctx)
		f.publisher.showSync(ctx, v.records)
		f.keepStandbySync(ctx, v)
	}
	f.slots.keepSlots(ctx, v)
	f.access.SetTargets(ctx, f.targets(v, term))
	if !v.server.Streams() {
		return f.cfg.Timing.Observe / 4, nil
	}
	if err := f.keepGate(ctx, v); err != nil { // last, so that invalid client rules do not keep the node out of the quorum
		return f.cfg.Timing.Observe, err
	}
	f.idle = f.why == "" && (f.publisher.memberLock != nil || !f.counts(v))
	return f.cfg.Timing.Observe, nil
}

// keepGate opens client access on a streaming standby. If k > 1 and the primary is being stopped
// for a switchover to this node, keepGate closes client access instead, because the promotion would
// otherwise have to close it first. See keptByFormer.
func (f *follower) keepGate(ctx context.Context, v observation) error {
	target := v.recorded().K > 1 && f.isSwitchoverTarget(v)
	switch {
	case target == !v.server.GateOpen:
		return nil
	case target:
		return f.cfg.Effects.Run("server/close-gate", func() error { return f.cfg.Postgres.CloseGate(ctx) })
	default:
		return f.cfg.Effects.Run("server/open-gate", func() error { return f.cfg.Postgres.OpenGate(ctx) })
	}
}

// keepStandbySync keeps synchronous_standby_names at the value that a promotion would need, which
// saves a reload after an election. Errors are not fatal, because the promotion checks the setting
// again.
func (f *follower) keepStandbySync(ctx context.Context, v observation) {
	wanted := f.server.standbySync
	if v.server.Sync.Equal(wanted) || f.isSwitchoverTarget(v) {
		return
	}
	asked, cancel := f.request(ctx, "setting synchronous_standby_names")
	defer cancel()
	if err := f.cfg.Postgres.SetSync(asked, wanted); err != nil {
		f.cfg.Logger.DebugContext(ctx, "could not preset synchronous_standby_names for a promotion", "error", err)
	}
}

// rememberTimeline saves the first WAL position that is observed on this member on each timeline.
// The saved position lets the node detect the loss of the timeline's history file. Without that
// file, the server would restart at the end of the previous timeline and lack the WAL that it has
// acknowledged since.
func (f *follower) rememberTimeline(v observation) error {
	held := v.server.Held()
	if held.Timeline <= f.memory.State().Published.Timeline {
		return nil
	}
	held.LSN = min(held.LSN, v.server.Replayed) // the received WAL may end in a partial record; see Fencer.Position
	return f.memory.Update(func(s *LocalState) { s.Published = held })
}

// markConsistent records that the clone has passed its minimum recovery point. The server may then
// stream with its regular name and count toward the quorum.
func (f *follower) markConsistent() error {
	return f.cfg.Effects.Run("rejoin/past-floor", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.Floor, s.FloorTerm, s.Crashed, s.Ahead = pg.Position{}, 0, pg.Position{}, false
			if s.Aside == rejoin.AsideVote {
				s.Aside, s.Published = rejoin.AsideGivenUp, pg.Position{}
			}
		})
	})
}

// startFollowing saves the term as the node's promised term and then points the server at its
// upstream. The term is saved first so that the node can never return to an older term.
func (f *follower) startFollowing(ctx context.Context, term followedTerm, to follow.Pointed) error {
	if err := f.promiseTerm(term); err != nil {
		return err
	}
	err := f.cfg.Effects.Run("follow/point", func() error { return f.cfg.Postgres.Follow(ctx, to.Upstream) })
	if err != nil {
		return fmt.Errorf("could not follow %s: %w", to.Upstream.Address(), err)
	}
	f.setFollowing(to)
	f.reportFollowing(ctx, term, to)
	return nil
}

// startAndFollow saves the term as the node's promised term and starts the stopped server as a
// standby of its upstream.
func (f *follower) startAndFollow(ctx context.Context, term followedTerm, to follow.Pointed) error {
	if err := f.promiseTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	if err := f.startStandby(ctx, to.Upstream); err != nil {
		return err
	}
	f.reportFollowing(ctx, term, to)
	return nil
}

func (f *follower) reportFollowing(ctx context.Context, term followedTerm, to follow.Pointed) {
	f.reportRejoin(RejoinInfo{Term: term.ID, Action: string(rejoin.Follow), From: sourceOf(term, to)})
	f.cfg.Logger.InfoContext(ctx, "following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline, "as", to.Upstream.Name)
}

// sourceOf returns the name of the term's primary or, in a standby cluster, the address of the
// upstream.
func sourceOf(term followedTerm, to follow.Pointed) string {
	return cmp.Or(term.Primary, to.Upstream.Address())
}

func (f *follower) promiseTerm(term followedTerm) error {
	if term.ID == 0 {
		return nil
	}
	return f.cfg.Effects.Run("follow/pledge", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.SystemID = term.system
			s.Bind(term.ID, term.nonce)
			if !s.BelowFloor() { // the node's own data has been compared with the primary's
				s.Crashed = pg.Position{}
			}
		})
	})
}

// reportCopying publishes that a rewind or clone is starting, because it can block the loop for
// hours. This is only informational. It returns the observation that was published.
func (f *follower) reportCopying(ctx context.Context, v observation, now record.Cluster, how rejoin.Action, source string) observation {
	words := map[rejoin.Action]string{
		rejoin.Rewind: "rewinding the data to match %s", rejoin.Clone: "cloning the data from %s",
		rejoin.Beside: "cloning the data from %s alongside the old data",
	}
	v.records = now
	if how != rejoin.Beside {
		v.server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	}
	f.showCopying(ctx, v, fmt.Sprintf(words[how], source))
	return v
}
