package ha

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// copyBeside clones the primary alongside the existing data, swaps the clone into place, and starts
// streaming with the clone. Before it changes anything, it records in the local state that there
// are two data directories. It saves the clone's minimum recovery point only after the clone is
// complete. After a crash between these two writes, the node votes with the old data, wherever that
// is located, and the clone is rolled back.
func (f *follower) copyBeside(ctx context.Context, v observation, term followedTerm, to follow.Pointed, why string) error {
	now, err := f.recheck(ctx, term)
	if err != nil {
		return err
	}
	if err := safeguard.Check(safeguard.Overwrite, f.facts(v, now, term)); err != nil {
		return err
	}
	err = f.cfg.Effects.Run("rejoin/begin", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.SystemID, s.Aside = term.system, rejoin.AsideVote
			s.Floor, s.FloorTerm = pg.Position{}, 0
			s.Bind(term.ID, term.nonce)
		})
	})
	if err != nil {
		return err
	}
	f.server.detached()
	stopProgress := f.reportProgress(ctx, f.reportCopying(ctx, v, now, rejoin.Beside, term.Primary))
	f.cfg.Logger.InfoContext(ctx, "cloning alongside the old data", "from", term.Primary, "term", term.ID, "why", why)
	copying, end := f.whileTermLasts(ctx, term)
	var floor pg.Position
	err = f.cfg.Effects.Run("rejoin/beside", func() (err error) {
		floor, err = f.cfg.Postgres.CloneBeside(copying, to.Upstream)
		return err
	})
	stopProgress()
	canceled := end()
	f.reportRejoin(RejoinInfo{Term: term.ID, Action: string(rejoin.Beside), From: term.Primary, Floor: floor, Err: err})
	if err != nil {
		if !canceled && ctx.Err() == nil {
			f.replica.Copies.Beside = retry.Pause{Why: err.Error(), Until: f.cfg.Clock.Now().Add(f.cfg.Timing.ElectionTimeout)}
		}
		return errors.Join(fmt.Errorf("could not clone from %s alongside the old data: %w", term.Primary, err), f.restoreOldData(ctx, "the clone failed"))
	}
	err = f.memory.Update(func(s *LocalState) { s.Floor, s.FloorTerm = floor, term.ID })
	if err != nil {
		return err
	}
	to.Upstream.Name = f.streamName()
	f.setFollowing(to)
	f.dataReplaced(true)
	return f.startStandby(ctx, to.Upstream)
}

// whileTermLasts returns a context that is canceled when the store shows that the term has ended or
// that maintenance mode is on. A clone can take hours, and must not delay the node's vote or
// maintenance mode. An unavailable store does not cancel the context. The caller must call the
// returned end function, which reports whether the clone was canceled for one of these reasons.
func (f *follower) whileTermLasts(ctx context.Context, term followedTerm) (_ context.Context, end func() (canceled bool)) {
	watching, cancel := context.WithCancelCause(ctx)
	over := make(chan error, 1)
	go func() {
		for timectx.Sleep(watching, f.cfg.Clock, f.cfg.Timing.Observe) == nil {
			if err := f.checkTerm(watching, term); err != nil {
				cancel(err)
				over <- err
				return
			}
		}
		over <- nil
	}()
	return watching, func() bool {
		cancel(nil)
		return <-over != nil
	}
}

// checkTerm returns an error if the records in the store require the clone to be canceled.
func (f *follower) checkTerm(ctx context.Context, term followedTerm) error {
	records, err := f.readAgain(ctx)
	if err != nil {
		return nil //nolint:nilerr // a store error does not mean that there is no leader
	}
	if err := checkTermIsCurrent(records, term); err != nil {
		return err
	}
	if records.Maintenance.On() {
		return errors.New("maintenance mode was enabled")
	}
	return nil
}

// restoreOldData discards the clone and restores the old data directory. It first marks the clone
// as invalid in the local state, so that the restore is completed after a crash.
func (f *follower) restoreOldData(ctx context.Context, why string) error {
	if err := safeguard.Check(safeguard.DeleteClone, safeguard.Facts{State: f.memory.State()}); err != nil {
		return err
	}
	f.server.detached()
	f.cfg.Logger.InfoContext(ctx, "restoring the old data directory", "why", why)
	err := f.memory.Update(func(s *LocalState) { s.Aside, s.Floor, s.FloorTerm = rejoin.AsideVote, pg.Position{}, 0 })
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // ctx may be what canceled the clone, and the restore is quick
	bounded, cancel := timectx.With(ctx, f.cfg.Clock, f.cfg.Timing.ElectionTimeout, "restoring the old data directory")
	defer cancel()
	if err := f.cfg.Effects.Run("rejoin/take-back", func() error { return f.cfg.Postgres.TakeBack(bounded) }); err != nil {
		return fmt.Errorf("could not restore the old data directory: %w", err)
	}
	f.dataReplaced(false)
	return f.memory.Update(func(s *LocalState) { s.Aside = rejoin.AsideNone })
}
