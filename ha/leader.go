package ha

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// leader is the part of a node that works while the node holds the lock `leader`, or takes it without
// an election. It belongs to the loop's goroutine.
type leader struct {
	*env

	server      *server
	observer    *observer
	publisher   *publisher
	slots       *slotKeeper
	access      *reach.Access
	coordinator *SwitchoverCoordinator

	office   *office       // nil while this node is not the leader
	creating retry.Pause   // initial data that could not be made
	outage   time.Time     // see noteOutage
	full     lead.FullDisk // as the last term has left it
	leaving  string        // the switchover by which the node hands over at its end, until that has ended
	doubts   atomic.Bool   // the store shows less than this node remembers
	// unguarded: the server runs without the guard that it should have.
	unguarded atomic.Bool
	why       string // what it waits for in this reconcile step
	idle      bool   // there was nothing to do in it, and nothing to wait for
}

// lead does what package lead says the holder of `leader` has to do. Everything in it but the end of the term ends when the
// write lease does.
func (l *leader) lead(ctx context.Context, v observation) (time.Duration, error) {
	o := l.office
	leading, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(o.ctx, func() { cancel(context.Cause(o.ctx)) })()

	if ended, err := o.start.Ended(); ended {
		o.start = nil
		return 0, err // the observation may be older than the end
	}
	view := l.view(v)
	for {
		plan := o.state.Step(view)
		l.why, o.cannotCommit = plan.Why, o.state.CannotCommit(view)
		switch plan.Action {
		case lead.LetGo:
			l.release(leading, o.Lease)
			view = l.view(v)
			view.Vanished = false
		case lead.Settle:
			if err := l.settle(leading, v.records.Quorum); err != nil {
				return 0, err
			}
			view.Settled = true
		case lead.Prepare:
			view.Prepared, view.Unprepared = true, l.prepare(leading, lead.PromotionSetting(view.Quorum))
		case lead.TryWrite:
			view.Tried, view.CannotWrite = true, l.tryWrite(leading)
		case lead.MoveAway:
			if err := l.askSwitchover(leading, view.Refuge); err != nil {
				l.cfg.Logger.WarnContext(ctx, "disk full, and no switchover possible", "error", err)
			}

		case lead.Promote:
			done, err := l.promote(leading, view.Former)
			switch {
			case err == nil:
				return 0, l.recordSwitch(leading, v.records, done)
			case o.warrant.Check() != nil:
				return 0, err
			}
			view.NotPromoted = err
		case lead.RecordSwitch:
			done, err := l.cfg.Postgres.Promote(leading, o.warrant, o.Timeline, pg.Position{}) // says where it switched
			if err != nil {
				return shortPause, err
			}
			return 0, l.recordSwitch(leading, v.records, done)
		case lead.StartStandby:
			return 0, l.server.startStandby(leading, pg.Upstream{})
		case lead.CheckRecovery:
			checker, _ := l.cfg.Postgres.(pg.RecoveryChecker) // see View.Unverified
			if err := l.checkRecovery(leading, checker, view.Quorum); err != nil || o.start != nil {
				return 0, err
			}
			view.Check = o.check
		case lead.StartPrimary:
			return 0, l.startPrimary(leading, view)

		case lead.Await:
			l.access.Keep(leading, v.server) // members that are waited for connect by it
			return shortPause, nil
		case lead.OpenToClients:
			return 0, l.admit(leading) // slots and the rest follow at once, clients are not kept waiting for them
		case lead.Serve:
			return l.serve(leading, v)

		case lead.Regain:
			return l.regain(leading, v, view.Lasts)
		case lead.Resolve:
			return 0, l.resolveSwitchover(leading, v)
		case lead.GiveWay, lead.StepDown, lead.Resign:
			if plan.Abstain {
				l.forsaken = view.Now
			}
			if plan.Written != (pg.Position{}) {
				l.tellUnsaved(l.memory.Update(func(s *LocalState) { s.Crashed = plan.Written }))
			}
			return 0, l.stepDown(ctx, v.server, ending(plan))
		case lead.Watch:
			return shortPause, nil
		default: // lead.Wait
			return l.cfg.Timing.Observe, nil
		}
	}
}

// ending is why a term ends.
func ending(plan lead.Plan) error {
	cause := plan.Err
	if cause == nil {
		cause = errors.New(plan.Why)
	}
	switch plan.Action {
	case lead.GiveWay:
		return fmt.Errorf("%w: %w", lock.ErrLockLost, cause)
	case lead.Resign:
		return fmt.Errorf("%w: %w", ErrResigned, cause)
	default:
		return cause
	}
}

// settle writes the record of the quorum again as it is, under the revision just read: the server starts with the recorded
// setting, and a write of unknown outcome, guarded by an older revision, can land no more. It could claim less.
func (l *leader) settle(ctx context.Context, recorded record.Rec[record.Quorum]) error {
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	err = l.commitAsLeader(ctx, "office/rewrite-quorum", dcs.Txn{
		If:   []dcs.Guard{recorded.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Value: record.Encode(recorded.Value.Next(nonce, recorded.Value.Config))}},
	})
	if err == nil {
		l.office.warrant.Settle(recorded.Value.Config)
	}
	return err
}

// prepare makes the isolated standby ready for its promotion: the next agent would finish this term, and the setting of the term
// is in force before the server can acknowledge anything.
func (l *leader) prepare(ctx context.Context, setting pg.SyncSetting) error {
	if err := l.mark(); err != nil {
		return err
	}
	return l.adoptDormant(ctx, setting)
}

// promote turns the standby into the primary of the reserved timeline. The former position is that of keptByFormer.
func (l *leader) promote(ctx context.Context, former pg.Position) (done pg.Promotion, err error) {
	o, began := l.office, l.cfg.Clock.Now()
	l.server.writable = true
	err = l.cfg.Effects.Run("server/promote", func() error {
		if err := l.setDeadline(ctx, o); err != nil {
			return err
		}
		done, err = l.cfg.Postgres.Promote(ctx, o.warrant, o.Timeline, former)
		return err
	})
	if err != nil {
		return done, err
	}
	o.state.Promoted = true
	l.cfg.Logger.InfoContext(ctx, "promoted", "term", o.Term, "timeline", done.Timeline, "switch", done.SwitchAt.String())
	if l.cfg.Events.Promotion != nil {
		l.cfg.Events.Promotion(PromotionInfo{
			Term: o.Term, Timeline: done.Timeline, SwitchAt: done.SwitchAt, Took: l.cfg.Clock.Since(began),
		})
	}
	if done.GateOpen { // else the next observation shows what the members have flushed
		l.tellOpen(ctx, done.SwitchAt)
	}
	return done, nil
}

// adoptDormant puts the setting in force on the standby that is about to be
// promoted: a new session shows it, and no walsender of a cascaded standby is
// left that could still count by the old one (rule X9 of pg/pgtest).
func (l *leader) adoptDormant(ctx context.Context, setting pg.SyncSetting) error {
	view, err := l.cfg.Postgres.SyncView(ctx)
	if err == nil && !view.Setting.Equal(setting) {
		if err = l.cfg.Postgres.SetSync(ctx, setting); err == nil {
			view, err = l.cfg.Postgres.SyncView(ctx)
		}
	}
	if err == nil && len(view.Senders) > 0 {
		// One whose connection is full ends at the second signal only: the next look sends that.
		asked, cancel := l.request(ctx, "end of the walsenders")
		err = l.cfg.Postgres.DropSenders(asked)
		cancel()
	}
	if err != nil {
		return fmt.Errorf("synchronous setting: %w", err)
	}
	return nil
}

// recordSwitch adds the switch LSN to the term's entry of `history` and writes
// `timeline`. Others follow when they read it.
func (l *leader) recordSwitch(ctx context.Context, records record.Cluster, done pg.Promotion) error {
	history := records.History.Value.Switched(done)
	return l.commitAsLeader(ctx, "office/switch", dcs.Txn{
		If: []dcs.Guard{records.History.Guard(l.keys.History()), records.Timeline.Guard(l.keys.Timeline())},
		Then: []dcs.Op{
			{Key: l.keys.History(), Value: record.Encode(history)},
			{Key: l.keys.Timeline(), Value: []byte(l.office.Timeline.String())},
		},
	})
}

// askSwitchover asks for a switchover to a member that has room.
func (l *leader) askSwitchover(ctx context.Context, to string) error {
	operator, err := l.operator()
	if err != nil {
		return err
	}
	ctx, cancel := l.request(ctx, "asking for a switchover")
	defer cancel()
	_, err = operator.ScheduleSwitchover(ctx, admin.SwitchoverRequest{From: l.cfg.Name, To: to, By: "the full disk of " + l.cfg.Name})
	if err != nil && !errors.Is(err, admin.ErrRefused) {
		return fmt.Errorf("hand over because the disk is full: %w", err)
	}
	return nil
}

// commitAsLeader writes what only the primary writes: guarded by the lock's
// token beside the caller's guards.
func (l *leader) commitAsLeader(ctx context.Context, effect string, txn dcs.Txn) error {
	if err := l.office.Lease.Check(); err != nil {
		return err
	}
	txn.If = append(txn.If, l.office.Lease.Guard())
	ctx, cancel := l.request(ctx, "writing "+effect)
	defer cancel()
	return l.cfg.Effects.Run(effect, func() error {
		sent := l.cfg.Clock.Now()
		rev, err := l.cfg.Store.Commit(ctx, txn)
		if err != nil {
			return fmt.Errorf("%s: %w", effect, err)
		}
		l.observer.noteWrite(rev, sent)
		return nil
	})
}

// serve keeps the records of a primary that is well.
func (l *leader) serve(ctx context.Context, v observation) (time.Duration, error) {
	pause := shortPause
	l.access.Keep(ctx, v.server)
	if v.server.GateOpen {
		pause = l.cfg.Timing.Observe
		l.publisher.releaseMemberLock(ctx) // of the standby that it was
		if err := errors.Join(l.mark(), l.server.clearUp(ctx)); err != nil {
			return shortPause, err
		}
	}
	done, soon, err := l.switchOver(ctx, v)
	if done || err != nil {
		return soon, err
	}
	pause, err = l.keepRecords(ctx, v, min(pause, soon))
	if err != nil {
		return pause, err
	}
	return pause, l.waive(ctx, v)
}

// keepRecords keeps the quorum, the slots and what is published in step with the
// members. It returns pause, or less if something waits for the next look.
func (l *leader) keepRecords(ctx context.Context, v observation, pause time.Duration) (time.Duration, error) {
	l.slots.keepSlots(ctx, v)
	busy, err := l.track(ctx, v)
	if err != nil {
		return shortPause, err
	}
	status, open := l.status(v)
	if open || busy {
		pause = min(pause, shortPause)
	}
	if err := l.publisher.publishAsLeader(ctx, v, status, l.office.Timeline, l.commitAsLeader); err != nil {
		return pause, err
	}
	l.publisher.showPatroni(ctx, v.records, l.commitAsLeader)
	l.idle = pause >= l.cfg.Timing.Observe && l.office.trackerIdle && v.server.DiskFull == ""
	return pause, nil
}

// status is what the leader says of the cluster, but for what the publisher adds. Open reports whether a member has asked what cannot
// be answered yet.
func (l *leader) status(v observation) (status record.Status, open bool) {
	o, gate := l.office, "open"
	if !v.server.GateOpen {
		gate = "closed: " + l.why
	}
	status = record.Status{Term: o.Term, Gate: gate, Tracker: o.tracking, Stalled: l.stalled(), CannotCommit: o.cannotCommit}
	status.Spared, status.Beside, open = o.spares.Answer(leadership.SparesSeen{
		Office: o.Office, Records: v.records, Server: v.server, Admitted: o.state.Admitted || v.server.GateOpen,
	})
	return status, open
}

// stalled reports whether two successive observations have shown commits waiting without progress.
func (l *leader) stalled() bool {
	return l.office.state.Stalled(l.cfg.Clock.Now()) >= l.cfg.Timing.Observe*3/4
}

// newSpares answers the members of a new term.
func (l *leader) newSpares() leadership.Spares {
	t := l.cfg.Timing
	return leadership.Spares{Clock: l.cfg.Clock, Patience: t.RemovalDelay + t.ElectionTimeout}
}

// admit opens client access. Enough members hold the WAL up to the barrier.
func (l *leader) admit(ctx context.Context) error {
	if err := l.office.warrant.Check(); err != nil || l.office.warrant.Suspended() {
		return err
	}
	if err := l.cfg.Effects.Run("server/open-gate", func() error { return l.cfg.Postgres.OpenGate(ctx) }); err != nil {
		return fmt.Errorf("open to clients: %w", err)
	}
	l.tellOpen(ctx, l.office.state.Barrier())
	return nil
}

func (l *leader) tellOpen(ctx context.Context, barrier pg.LSN) {
	term := l.office.Term
	l.cfg.Logger.InfoContext(ctx, "open to clients", "term", term, "barrier", barrier.String())
	if l.cfg.Events.Gate != nil {
		l.cfg.Events.Gate(GateInfo{Term: term, Barrier: barrier, Outage: l.outageUntilNow()})
	}
}

// tryWrite proves that the server can still write.
func (l *leader) tryWrite(ctx context.Context) error {
	ctx, cancel := l.request(ctx, "self-check of the server")
	defer cancel()
	return l.cfg.Postgres.SelfCheck(ctx)
}
