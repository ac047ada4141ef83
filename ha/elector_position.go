package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// errNoPosition marks a failure of the server to report its position.
var errNoPosition = errors.New("could not read the WAL position")

// fencedPosition isolates the server and reads its WAL position. A copy that has not reached its
// minimum recovery point has no valid position and may not accept connections, so its server is
// isolated by stopping it.
func (e *Elector) fencedPosition(ctx context.Context, now Records) (position pg.Position, counts bool, err error) {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout, "fence")
	defer cancel()
	local := e.cfg.Memory.State()
	// The old data may have a needed copy of a commit. A vote without its position would still
	// count toward R, and the winner could lack that commit.
	if local.Aside == rejoin.AsideVote {
		return pg.Position{}, false, errors.New("cannot vote until the old data directory has been restored in place of the unfinished clone")
	}
	if local.BelowFloor() {
		err := e.cfg.Effects.run("election/fence", func() error { return e.cfg.Postgres.Stop(ctx, pg.StopImmediate) })
		if err != nil {
			return pg.Position{}, false, fmt.Errorf("could not stop the inconsistent standby: %w", err)
		}
		return pg.Position{}, false, nil
	}
	// The server is isolated before its position is read. Otherwise it could acknowledge more
	// commits afterward, which would be in no vote and which the winner could lack.
	if err = e.cfg.Effects.run("election/fence", func() error { return e.cfg.Postgres.Fence(ctx) }); err == nil {
		position, err = e.cfg.Postgres.Position(ctx)
	}
	if err != nil {
		return pg.Position{}, false, fmt.Errorf("%w: %w", errNoPosition, err)
	}
	if err := e.checkPosition(now, position, e.lineageOf(ctx, position)); err != nil {
		return pg.Position{}, false, err
	}
	return position, true, nil
}

// status returns the server's status.
func (e *Elector) status(ctx context.Context) (pg.Status, error) {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.Request, "server status query")
	defer cancel()
	return e.cfg.Postgres.Status(ctx)
}

// serverIsUnusable reports whether the node should vote from its files because its server has exited
// or cannot be observed. A server that is in recovery or replaying WAL is left to finish.
func (e *Elector) serverIsUnusable(ctx context.Context) bool {
	if !e.cfg.Postgres.Supports(pg.FeatureStoppedPosition) {
		return false
	}
	status, err := e.status(ctx)
	if err != nil || status.Health == pg.HealthAlive {
		return false
	}
	// A standby that only lacks sessions can still be observed; see pg.Status.NoSessions.
	return status.Process != pg.ProcessStarting && !status.NoSessions
}

// unfitReason returns the value of stored.Vote.Unfit for a fenced server.
func (e *Elector) unfitReason(now Records) string {
	// The restart for the fence may have cured the sessions only briefly, so the record counts too. A
	// standby that only waits for the end of a transaction is fit, because a promotion ends that.
	own, _ := now.Member(e.cfg.Name)
	reason := cmp.Or(e.cfg.Postgres.SessionFailure().Message, own.SessionFailure.Message)
	if reason != "" || own.NoSessions {
		return reason
	}
	return clusterstate.Unfit(now, e.cfg.Name)
}

// hasStartedSinceVote returns the value of election.View.Started.
func (e *Elector) hasStartedSinceVote(ctx context.Context, votes []election.Vote) bool {
	if !slices.ContainsFunc(votes, func(v election.Vote) bool { return v.Member == e.self() && v.Stopped }) {
		return false
	}
	status, err := e.status(ctx)
	return err == nil && status.IsStandby()
}

// stoppedPosition stops an unusable server and reads its position from its files. The cause argument
// is the error from fencedPosition.
func (e *Elector) stoppedPosition(ctx context.Context, now Records, cause error) (pg.Position, error) {
	// Damaged data may end before commits that it has acknowledged.
	if errors.Is(cause, pg.ErrCorrupt) {
		return pg.Position{}, cause
	}
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout, "reading the WAL files")
	defer cancel()
	if err := e.cfg.Effects.run("election/fence", func() error { return e.cfg.Postgres.Stop(ctx, pg.StopImmediate) }); err != nil {
		return pg.Position{}, errors.Join(cause, err)
	}
	position, lineage, err := e.cfg.Postgres.StoppedPosition(ctx)
	if err != nil {
		return pg.Position{}, errors.Join(cause, err)
	}
	e.cfg.Logger.WarnContext(ctx, "voting with the position in the WAL files because PostgreSQL is not usable", "error", cause)
	return position, e.checkPosition(now, position, lineage)
}

// checkPosition returns an error if the data must not vote as the recorded incarnation.
func (e *Elector) checkPosition(now Records, position pg.Position, lineage pg.Lineage) error {
	// Data that ends before a position that it is known to have reached has been rolled back. It
	// may lack commits that it acknowledged.
	if published := e.cfg.Memory.State().Published; position.Compare(published) < 0 {
		return fmt.Errorf("%w: its WAL ends at %s, but the node has voted with %s", ErrRolledBack, position, published)
	}
	if seen := now.Replics.Value.Seen[e.self().String()]; position.Compare(seen) < 0 {
		return fmt.Errorf("%w: its WAL ends at %s, but the primary has seen it at %s", ErrRolledBack, position, seen)
	}
	if why := now.History.Value.Unrecorded(lineage); why != "" {
		return fmt.Errorf("%w: %s", ErrUnrecordedTimeline, why)
	}
	return nil
}

// lineageOf returns the timeline history for a position of the local server, as far as the server
// reports it. Timeline 1 has no history.
func (e *Elector) lineageOf(ctx context.Context, position pg.Position) pg.Lineage {
	if position.Timeline > 1 {
		if status, err := e.cfg.Postgres.Status(ctx); err == nil && status.Timeline == position.Timeline {
			return status.Lineage
		}
	}
	return pg.Lineage{Timeline: position.Timeline}
}
