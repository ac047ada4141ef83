package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Promote implements pg.Controller.
func (k *Controller) Promote(ctx context.Context, warrant pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	if err := k.s.needsData(); err != nil {
		return pg.Promotion{}, err
	}
	ctx, done, err := k.begin(ctx, "promote")
	if err != nil {
		return pg.Promotion{}, err
	}
	defer done()
	promotion, err := k.promote(ctx, warrant, next, kept)
	if err != nil {
		return pg.Promotion{}, fmt.Errorf("promote %s to timeline %d: %w", k.s.Name, next, err)
	}
	return promotion, nil
}

func (k *Controller) promote(ctx context.Context, warrant pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	if warrant == nil {
		return pg.Promotion{}, pg.ErrNoWarrant
	}
	var already pg.Timeline
	err := k.sessionOrFiles(ctx, "look/role", func(p *process) error {
		if p.phase == phasePrimary {
			already = p.timeline
		}
		return nil
	})
	switch {
	case err != nil:
		return pg.Promotion{}, err
	case already == next:
		return k.promoted(ctx, next)
	case already != 0:
		return pg.Promotion{}, fmt.Errorf("server is already a primary on timeline %d; stop it first", already)
	}
	held, err := k.position(ctx)
	if err != nil {
		return pg.Promotion{}, err
	}
	if next <= held.Timeline {
		return pg.Promotion{}, fmt.Errorf("server has WAL on timeline %d; the new timeline must be higher", held.Timeline)
	}
	if err := k.dropFutureHistories(ctx, held, next); err != nil {
		return pg.Promotion{}, err
	}
	open := locked(k.c, func() bool { return k.settingsApplied() && k.s.disk.wanted.GateOpen && !k.s.sessionless() })
	if locked(k.c, func() bool { return k.syncUnverified || k.s.running() && !k.s.proc.sessionFailure().IsZero() }) {
		err = k.restartSealed(ctx)
	} else if !kept.Covers(held) || !open {
		err = k.closeGate(ctx, "promote")
	}
	if err != nil {
		return pg.Promotion{}, err
	}
	return k.signalPromotion(ctx, warrant, held, next)
}

// restartSealed restarts a fenced standby with client access closed. Without a session, that is the
// only way to terminate its clients and walsenders.
func (k *Controller) restartSealed(ctx context.Context) error {
	if err := k.stop(ctx, pg.StopImmediate); err != nil {
		return err
	}
	return k.start(ctx, func(s *settings) { s.GateOpen = false }, nil)
}

// dropFutureHistories removes the history files of timelines that the server has learned about but
// never reached, and restarts it. Otherwise recovery might target such a timeline, and the
// promotion would branch from it.
func (k *Controller) dropFutureHistories(ctx context.Context, held pg.Position, next pg.Timeline) error {
	d := &k.s.disk
	if len(d.futureTimelines(held, next)) == 0 {
		return nil
	}
	if err := k.stop(ctx, pg.StopFast); err != nil {
		return err
	}
	err := k.effect(ctx, "promote/forget", func() error {
		for _, t := range d.futureTimelines(held, next) {
			delete(d.histories, t)
		}
		return nil
	})
	if err == nil {
		err = k.startStandby(ctx, pg.Upstream{})
	}
	if err != nil {
		return err
	}
	now, err := k.position(ctx)
	if err == nil && now != held {
		err = fmt.Errorf("WAL position is %s after the restart but was %s before", now, held)
	}
	return err
}

// futureTimelines returns the timelines that lie between the server's position (held) and the new
// timeline (next) and have a real history file.
func (d *disk) futureTimelines(held pg.Position, next pg.Timeline) []pg.Timeline {
	var timelines []pg.Timeline
	for t := held.Timeline + 1; t < next; t++ {
		if d.hasHistory(t) && !isPlaceholder(d.histories[t]) {
			timelines = append(timelines, t)
		}
	}
	return timelines
}

// endClients terminates all client sessions.
func (k *Controller) endClients() error {
	p := k.s.proc
	if p == nil {
		return pg.ErrNotRunning
	}
	if !p.sessionFailure().IsZero() {
		return pg.ErrNoSessions
	}
	p.loseSessions()
	return nil
}

// signalPromotion reserves the timeline ID, signals the promotion, and waits for it.
func (k *Controller) signalPromotion(ctx context.Context, warrant pg.Warrant, held pg.Position, next pg.Timeline) (pg.Promotion, error) {
	reserved := false
	err := k.effect(ctx, "promote/placeholders", func() (err error) {
		if err = check(warrant); err == nil {
			reserved, err = k.s.disk.reserve(held, next)
		}
		return err
	})
	if err == nil {
		err = k.effect(ctx, "promote/signal", func() error {
			if err := check(warrant); err != nil {
				return err
			}
			p := k.s.proc
			if p == nil || p.startup == nil {
				return pg.ErrNotRunning
			}
			p.startup.signalPromotion(p)
			return nil
		})
	}
	if err != nil {
		return pg.Promotion{}, errors.Join(err, k.unreserve(ctx, reserved))
	}
	return k.awaitPromotion(ctx, next)
}

// reserve forces the server to choose the given timeline ID by writing placeholder history files
// for the unused IDs below that ID. It reports whether it wrote any files.
func (d *disk) reserve(held pg.Position, next pg.Timeline) (bool, error) {
	if d.hasHistory(next) {
		return false, fmt.Errorf("history file for timeline %d already exists: %w", next, pg.ErrWrongTimeline)
	}
	reserved := false
	for t := held.Timeline + 1; t < next; t++ {
		if !d.hasHistory(t) {
			d.promotionBegun, reserved = true, true
			d.histories[t] = pg.History{{Timeline: held.Timeline, At: placeholderAt, Reason: placeholderReason}}
		}
	}
	return reserved, nil
}

// unreserve removes the placeholders and restarts the server, which may have read them.
func (k *Controller) unreserve(ctx context.Context, reserved bool) error {
	if !reserved {
		return nil
	}
	if err := k.stop(context.WithoutCancel(ctx), pg.StopFast); err != nil {
		return err
	}
	if ctx.Err() == nil {
		return k.startStandby(ctx, pg.Upstream{})
	}
	return nil // the server is started as a standby when it is next needed
}

// awaitPromotion waits for the promotion to complete. It ignores cancellation of ctx; only Stop or
// a timeout from the Runner interrupts it.
func (k *Controller) awaitPromotion(ctx context.Context, next pg.Timeline) (pg.Promotion, error) {
	ctx, release := k.untilStop(ctx)
	defer release()
	err := k.await(ctx, "the promotion", func() bool { return !k.s.running() || k.s.proc.phase == phasePrimary })
	if err != nil {
		// The promotion's progress is unknown. Stop the server so that it cannot become writable
		// later.
		return pg.Promotion{}, errors.Join(err, k.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	var reached pg.Timeline
	err = k.session(ctx, "look/timeline", func(p *process) error {
		reached = p.timeline
		return nil
	})
	if err != nil {
		return pg.Promotion{}, errors.Join(err, k.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	if reached != next {
		err := fmt.Errorf("%w: server chose timeline %d", pg.ErrWrongTimeline, reached)
		return pg.Promotion{}, errors.Join(err, k.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	return k.promoted(ctx, next)
}

// untilStop returns a context that is canceled by Stop but not by ctx.
func (k *Controller) untilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stops > 0 {
		cancel(errStopRequested)
	} else {
		k.cancel = cancel
	}
	return detached, func() { cancel(nil) }
}

// promoted finalizes a completed promotion. The placeholders are kept, because a standby on an
// older timeline requests every intermediate history file (rule X5 in the package documentation).
func (k *Controller) promoted(ctx context.Context, next pg.Timeline) (pg.Promotion, error) {
	promotion := pg.Promotion{Timeline: next}
	err := k.effect(ctx, "promote/note", func() error {
		d := &k.s.disk
		d.promotionBegun = false
		if h := d.histories[next]; len(h) > 0 {
			promotion.SwitchAt, promotion.History = h[len(h)-1].At, slices.Clone(h)
		}
		if k.s.running() {
			k.s.proc.checkpointer.requested++
			promotion.GateOpen = k.gateOpen(k.s.proc)
		}
		return nil
	})
	return promotion, err
}

// SwitchSegment implements pg.Controller.
func (k *Controller) SwitchSegment(ctx context.Context) error {
	return k.session(ctx, "switch-segment", func(p *process) error {
		if !p.writable() {
			return errors.New("server is not a primary")
		}
		if p.s.disk.wal.end()%k.c.cfg.SegmentSize != 0 {
			p.insert(KindSwitch, nil)
		}
		if p.flush(); p.ended() {
			return pg.ErrNotRunning
		}
		return nil
	})
}
