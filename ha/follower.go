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

// follower is the part of a node that works while the node does not lead: it streams from the
// leader, votes where there is none, or waits. It belongs to the loop's goroutine.
type follower struct {
	*env

	server    *server
	publisher *publisher
	slots     *slotKeeper
	access    *reach.Access
	primary   *reach.Primary
	namesake  *namesake
	// promiser answers requests of other nodes, from their goroutines.
	promiser *writelease.Promiser
	// showCopying publishes that the node is about to copy data.
	showCopying func(ctx context.Context, v observation, why string)
	// showProgress publishes how far that is; nil says that it has ended, with the next record.
	showProgress func(ctx context.Context, v observation, now *record.Progress)

	// findPrimary asks the servers of the cluster that this one follows.
	findPrimary func(ctx context.Context, v observation) *follow.Primary

	primaryServer follow.Pointed // the last known address of the primary of a term

	replica follow.State
	renewed func()    // tells an operator that the copy which was ordered begins
	failing time.Time // since when copies have failed, by the wall clock
	why     string    // what it waits for in this reconcile step
	idle    bool      // there was nothing to do in it, and nothing to wait for
}

// startStandby starts the server as a standby of up, isolated if that is nowhere.
func (f *follower) startStandby(ctx context.Context, up pg.Upstream) error {
	err := f.server.startStandby(ctx, up)
	if cutOff := errors.Is(err, errStart) && errors.Is(err, context.DeadlineExceeded); err == nil || cutOff {
		f.replica.Copies.Ran(!cutOff)
	}
	return err
}

// dataReplaced says that other data lies in the data directory: a copy whose server has not run yet, or not.
func (f *follower) dataReplaced(fresh bool) {
	f.server.starts = starts{}
	f.replica.OtherData(fresh)
}

// followed is the term of another node, which this one follows. It has no ID in a standby cluster.
type followed struct {
	record.Term

	nonce  string // of its election
	system string // the identifier of the cluster's data
}

// inOffice is the current term, an error if there is none.
func (v observation) inOffice() (followed, error) {
	term, err := v.records.InOffice()
	return followed{term, v.records.Failover.Value.Nonce, v.records.Initialize.Value}, err
}

// follow brings the server to stream from the holder of `leader`, as far as
// its recorded term, its timeline and the node's own history allow.
func (f *follower) follow(ctx context.Context, v observation, hurry bool) (time.Duration, error) {
	if !hurry && !f.counts(v) {
		f.publisher.releaseMemberLock(ctx)
	}
	term, err := v.inOffice()
	if err != nil {
		return shortPause, err
	}
	to, why, unknown := f.aimAt(v, term)
	view := f.view(v, term, to)
	view.Why, view.Unknown = why, unknown
	view.CanWait = hurry && f.spareable(v)
	return f.step(ctx, v, term, view, f.replica.Step)
}

// step does what package follow says, once that has no more questions. The term is zero in a standby cluster.
func (f *follower) step(ctx context.Context, v observation, term followed, view follow.View, decide func(follow.View) follow.Plan) (time.Duration, error) {
	for {
		plan := decide(view)
		to := view.Target()
		f.why = plan.Why
		switch plan.Action {
		case follow.LookForData:
			_, err := f.cfg.Postgres.OnDisk(ctx)
			view.Looked, view.Deleted = true, errors.Is(err, pg.ErrNoData)
		case follow.Isolate:
			if err := f.restOnOwnData(ctx, v); err != nil && !f.unfit(err) {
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
			return 0, f.passFloor()
		case follow.Refuse:
			return f.cfg.Timing.Observe, fmt.Errorf("%w: %s", ErrPledged, plan.Why)
		case follow.Begin: // which incarnation the data had, and which term that has promised, is not known
			return 0, f.beginNewLife(ctx, v, 0, errors.New(plan.Why))
		case follow.Preserve:
			return 0, f.preserve(ctx, plan.Why)
		case follow.TakeUp:
			return 0, f.takeUpData(ctx)
		case follow.TakeBack:
			return 0, f.takeBack(ctx, plan.Why)
		case follow.GiveUp:
			return 0, f.server.giveUp(ctx)

		case follow.Adopt:
			return 0, f.goOnFollowing(ctx, term, to)
		case follow.Point:
			return 0, f.startFollowing(ctx, term, to)
		case follow.Start:
			return 0, f.comeBack(ctx, term, to)
		case follow.Rest:
			return 0, f.restOnOwnData(ctx, v)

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
			f.cfg.Logger.WarnContext(ctx, "replication does not start although the primary is reachable", "primary", to.Upstream.Address(), "reason", f.replica.Stream.Trouble)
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
			return shortPause, saidError{errors.New(plan.Why)}
		case follow.Beside:
			return 0, f.copyBeside(ctx, v, term, to, plan.Why)
		case follow.Ask:
			return shortPause, f.ask(term)
		default:
			return shortPause, plan.Err
		}
	}
}

// goOnFollowing binds the node to the term. The server is not touched.
func (f *follower) goOnFollowing(ctx context.Context, term followed, to follow.Pointed) error {
	if err := f.pledgeTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	f.cfg.Logger.InfoContext(ctx, "still following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline)
	return nil
}

// setFollowing remembers where the server is pointed. What was asked, and found
// impossible, on the way there is over.
func (f *follower) setFollowing(to follow.Pointed) {
	f.server.following = to
	f.replica.Aimed()
}

// keepFollowing does what a replica has to while it streams, or may do so soon.
func (f *follower) keepFollowing(ctx context.Context, v observation, term followed) (time.Duration, error) {
	if v.server.StreamsFrom(f.server.following.Upstream) {
		f.copiesWork(ctx)
	}
	if f.counts(v) {
		if err := errors.Join(f.rememberTimeline(v), f.doubts.Dispel(f.memory, v.server.Held(), term.Term, v.records.Status)); err != nil {
			return 0, err
		}
		f.publisher.takeMemberLock(ctx)
		f.publisher.showSync(ctx, v.records)
		f.keepDormant(ctx, v)
	}
	f.slots.keepSlots(ctx, v)
	f.access.Aim(ctx, f.targets(v, term))
	if !v.server.Streams() {
		return f.cfg.Timing.Observe / 4, nil
	}
	if err := f.keepGate(ctx, v); err != nil { // the rules for clients may be wrong: no reason not to be counted
		return f.cfg.Timing.Observe, err
	}
	f.idle = f.why == "" && (f.publisher.memberLock != nil || !f.counts(v))
	return f.cfg.Timing.Observe, nil
}

// keepGate opens client access to a standby that streams. While the primary is stopped for a
// switchover to this node, it closes access if k is above 1: the promotion would have to do that
// first, see keptByFormer.
func (f *follower) keepGate(ctx context.Context, v observation) error {
	target := v.recorded().K > 1 && f.awaitsOffice(v)
	switch {
	case target == !v.server.GateOpen:
		return nil
	case target:
		return f.cfg.Effects.Run("server/close-gate", func() error { return f.cfg.Postgres.CloseGate(ctx) })
	default:
		return f.cfg.Effects.Run("server/open-gate", func() error { return f.cfg.Postgres.OpenGate(ctx) })
	}
}

// keepDormant keeps the synchronous setting in force that the server needs when it is promoted.
// That saves a reload after an election. The promotion checks the setting again, and reports what
// is wrong with it.
func (f *follower) keepDormant(ctx context.Context, v observation) {
	wanted := f.server.dormant
	if v.server.Sync.Equal(wanted) || f.awaitsOffice(v) {
		return
	}
	asked, cancel := f.request(ctx, "synchronous setting of a standby")
	defer cancel()
	if err := f.cfg.Postgres.SetSync(asked, wanted); err != nil {
		f.cfg.Logger.DebugContext(ctx, "synchronous setting for a promotion not in force", "error", err)
	}
}

// rememberTimeline keeps the first position that a member was seen to hold on a
// timeline: if the history file of that is lost, the server comes back at the end of
// the timeline before it, without what it has acknowledged since.
func (f *follower) rememberTimeline(v observation) error {
	held := v.server.Held()
	if held.Timeline <= f.memory.State().Published.Timeline {
		return nil
	}
	held.LSN = min(held.LSN, v.server.Replayed) // half a record may follow, see Fencer.Position
	return f.memory.Update(func(s *LocalState) { s.Published = held })
}

// passFloor has the copy of the data count: the server may then stream under its own name.
func (f *follower) passFloor() error {
	return f.cfg.Effects.Run("rejoin/past-floor", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.Floor, s.FloorTerm, s.Crashed, s.Ahead = pg.Position{}, 0, pg.Position{}, false
			if s.Aside == rejoin.AsideVote {
				s.Aside, s.Published = rejoin.AsideGivenUp, pg.Position{}
			}
		})
	})
}

// startFollowing binds the node to the term and points the server at its
// upstream. The promise comes first: after it the node can only go forward.
func (f *follower) startFollowing(ctx context.Context, term followed, to follow.Pointed) error {
	if err := f.pledgeTerm(term); err != nil {
		return err
	}
	err := f.cfg.Effects.Run("follow/point", func() error { return f.cfg.Postgres.Follow(ctx, to.Upstream) })
	if err != nil {
		return fmt.Errorf("follow %s: %w", to.Upstream.Address(), err)
	}
	f.setFollowing(to)
	f.tellFollowing(ctx, term, to)
	return nil
}

// comeBack binds the node to the term and starts its server, which has ended, as a
// standby of the term's primary.
func (f *follower) comeBack(ctx context.Context, term followed, to follow.Pointed) error {
	if err := f.pledgeTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	if err := f.startStandby(ctx, to.Upstream); err != nil {
		return err
	}
	f.tellFollowing(ctx, term, to)
	return nil
}

func (f *follower) tellFollowing(ctx context.Context, term followed, to follow.Pointed) {
	f.tellRejoin(RejoinInfo{Term: term.ID, Action: string(rejoin.Follow), From: sourceOf(term, to)})
	f.cfg.Logger.InfoContext(ctx, "following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline, "as", to.Upstream.Name)
}

// sourceOf is the primary of a term, or in a standby cluster the address that the node streams from.
func sourceOf(term followed, to follow.Pointed) string {
	return cmp.Or(term.Primary, to.Upstream.Address())
}

func (f *follower) pledgeTerm(term followed) error {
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

// tellCopying publishes that the node is about to copy data: that can take hours, in
// which its loop does not come to say anything. Nothing depends on it. It returns the observation as it was published.
func (f *follower) tellCopying(ctx context.Context, v observation, now record.Cluster, how rejoin.Action, source string) observation {
	words := map[rejoin.Action]string{
		rejoin.Rewind: "the data is rewound to that of %s", rejoin.Clone: "the data is copied from %s",
		rejoin.Beside: "the data of %s is copied beside that of this node",
	}
	v.records = now
	if how != rejoin.Beside {
		v.server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	}
	f.showCopying(ctx, v, fmt.Sprintf(words[how], source))
	return v
}
