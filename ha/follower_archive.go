package ha

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/pg"
)

// catchUp fetches the WAL that the upstream has removed from the archive, and then follows the
// upstream. The server is isolated, and its WAL ends at the own argument.
//
// This runs within one reconcile step, so the node cannot vote or be promoted in the meantime. The
// controller stops the server before it adds WAL, so a later vote covers all of that WAL.
func (f *follower) catchUp(ctx context.Context, v observation, term followedTerm, plan follow.Plan, own pg.Position) error {
	// As for streaming, the term is saved before the node receives any of its WAL.
	if err := f.savePromisedTerm(term); err != nil {
		return err
	}
	f.replica.Question = "" // an answer would be about the data without the new WAL
	stopProgress := f.reportCopy(ctx, v.records, v.server, v.data, plan.Why)
	f.cfg.Logger.InfoContext(ctx, "catching up from the WAL archive", "from", own.String(), "upstream", plan.To.Upstream.Address())
	fetching, end := f.whileTermLasts(ctx, term) // an election must not have to wait for the archive
	err := f.cfg.Effects.run("rejoin/catch-up", func() error { return f.cfg.Postgres.CatchUp(fetching, plan.To.Upstream) })
	stopProgress()
	if canceled := end(); canceled || ctx.Err() != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	if err != nil {
		err = fmt.Errorf("could not catch up from the WAL archive: %w", err)
		f.cfg.Logger.WarnContext(ctx, "could not catch up from the WAL archive", "error", errors.Unwrap(err))
		f.replica.Stream.CatchUpFailed(err, f.cfg.Clock.Now(), f.cfg.Timing)
		return loggedError{err}
	}
	f.replica.Stream.CaughtUp(own)
	return f.startAndFollow(ctx, term, plan.To)
}
