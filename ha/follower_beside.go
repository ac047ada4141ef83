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

// copyBeside makes a copy of the primary's data beside this node's own, puts it in
// its place, and follows with it. That two lie there is durable from before the
// first of it, and what is known of the copy is only what was made durable after
// the last: until then the old data is the vote, wherever it lies, and whatever has
// happened is taken back.
func (f *follower) copyBeside(ctx context.Context, v observation, term followed, to follow.Pointed, why string) error {
	now, err := f.askAgain(ctx, term)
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
	told := f.tellProgress(ctx, f.tellCopying(ctx, v, now, rejoin.Beside, term.Primary))
	f.cfg.Logger.InfoContext(ctx, "copying side by side with the old data", "from", term.Primary, "term", term.ID, "why", why)
	copying, end := f.whileInOffice(ctx, term)
	var floor pg.Position
	err = f.cfg.Effects.Run("rejoin/beside", func() (err error) {
		floor, err = f.cfg.Postgres.CloneBeside(copying, to.Upstream)
		return err
	})
	told()
	calledOff := end()
	f.tellRejoin(RejoinInfo{Term: term.ID, Action: string(rejoin.Beside), From: term.Primary, Floor: floor, Err: err})
	if err != nil {
		if !calledOff && ctx.Err() == nil {
			f.replica.Copies.Beside = retry.Pause{Why: err.Error(), Until: f.cfg.Clock.Now().Add(f.cfg.Timing.ElectionTimeout)}
		}
		return errors.Join(fmt.Errorf("copy of %s beside the data: %w", term.Primary, err), f.takeBack(ctx, "it has failed"))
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

// whileInOffice returns a context that ends when the store shows that the term is
// over, or that maintenance is on: a copy can take hours, and the node's vote and its
// keeping still must not wait for it. A store that does not answer ends nothing. end
// must be called; it reports whether the copy was called off.
func (f *follower) whileInOffice(ctx context.Context, term followed) (_ context.Context, end func() (calledOff bool)) {
	watching, cancel := context.WithCancelCause(ctx)
	over := make(chan error, 1)
	go func() {
		for timectx.Sleep(watching, f.cfg.Clock, f.cfg.Timing.Observe) == nil {
			if err := f.callsOff(watching, term); err != nil {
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

// callsOff returns an error when a copy has to end for what the store shows.
func (f *follower) callsOff(ctx context.Context, term followed) error {
	records, err := f.readAgain(ctx)
	if err != nil {
		return nil //nolint:nilerr // an error is not an absent leader
	}
	if err := stillInOffice(records, term); err != nil {
		return err
	}
	if records.Maintenance.On() {
		return errors.New("maintenance has begun")
	}
	return nil
}

// takeBack makes the kept data what this life holds. That the copy does not count is
// durable before it is touched: from then on only this can follow.
func (f *follower) takeBack(ctx context.Context, why string) error {
	if err := safeguard.Check(safeguard.DeleteClone, safeguard.Facts{State: f.memory.State()}); err != nil {
		return err
	}
	f.server.detached()
	f.cfg.Logger.InfoContext(ctx, "going back to the old data directory", "why", why)
	err := f.memory.Update(func(s *LocalState) { s.Aside, s.Floor, s.FloorTerm = rejoin.AsideVote, pg.Position{}, 0 })
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // the copy may have been ended by its end, and this is short
	bounded, cancel := timectx.With(ctx, f.cfg.Clock, f.cfg.Timing.ElectionTimeout, "taking the data back")
	defer cancel()
	if err := f.cfg.Effects.Run("rejoin/take-back", func() error { return f.cfg.Postgres.TakeBack(bounded) }); err != nil {
		return fmt.Errorf("take back the data from before the copy: %w", err)
	}
	f.dataReplaced(false)
	return f.memory.Update(func(s *LocalState) { s.Aside = rejoin.AsideNone })
}
