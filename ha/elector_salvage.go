package ha

import (
	"context"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// salvage is the progress of a winner that an operator chose, and that is streaming the WAL of other
// voters before it takes the leadership.
type salvage struct {
	nonce     string   // of the election
	abandoned []string // the sources that made no progress
	source    string
	pointed   bool  // the server's upstream is the source
	err       error // why it is not
	reached   pg.LSN
	moved     time.Time // when reached last changed
}

// isForced reports whether the election has a winner that an operator chose, directly or by making
// its data the only recorded copy.
func isForced(now Records) bool {
	state := now.Failover.Value
	if state.Phase != stored.PhaseWon {
		return false
	}
	namedByOperator := state.Report != nil && state.Report.By != ""
	return namedByOperator || clusterstate.ChosenByOperator(now) == state.Winner
}

// salvageWAL makes a forced winner stream from a running voter that has more WAL, so that the
// operator loses no more commits than necessary. It returns that voter, or "" if nothing more can be
// gained. Errors count only as a lack of progress, because a forced failover is the last resort.
func (e *Elector) salvageWAL(ctx context.Context, now Records) string {
	if !isForced(now) || e.node.upstream == nil {
		return ""
	}
	s := &e.salvage
	if nonce := now.Failover.Value.Nonce; s.nonce != nonce {
		*s = salvage{nonce: nonce}
	}
	held := e.cfg.Memory.State().Published
	status, err := e.status(ctx)
	if err == nil && status.IsStandby() {
		held = status.Held()
	}
	source := s.chooseSource(now, held)
	if source == "" {
		return ""
	}
	// A standby replays its local WAL before it connects, so replay is progress too.
	reached := held.LSN + status.Replayed
	if source != s.source {
		s.source = source
		s.pointed = false
		s.err = nil
		s.reached = 0
	}
	if !s.pointed || status.IsStandby() && status.Upstream == "" {
		s.pointed = e.streamFrom(ctx, now, source, held)
	}
	if reached > s.reached {
		s.reached = reached
		s.moved = e.cfg.Clock.Now()
	} else if e.cfg.Clock.Since(s.moved) > e.cfg.Timing.ElectionTimeout/2 {
		e.cfg.Logger.WarnContext(ctx, "no WAL arrives from a voter that is ahead; continuing without it", "from", source, "position", held.String(), "error", s.err)
		s.abandoned = append(s.abandoned, source)
	}
	return source
}

// chooseSource returns the most advanced running voter whose WAL continues a position, or "".
func (s *salvage) chooseSource(now Records, held pg.Position) (source string) {
	most := held
	for _, ballot := range forcedBallots(now) {
		if !s.isPossibleSource(now, ballot.Member) || ballot.Position.Compare(most) <= 0 {
			continue
		}
		// WAL from another history would not continue the local data.
		if clusterstate.VoterLineage(now, ballot.Position.Timeline).Contains(held) {
			source = ballot.Member.Node
			most = ballot.Position
		}
	}
	return source
}

// isPossibleSource reports whether a voter other than the winner is running and has not been
// abandoned.
func (s *salvage) isPossibleSource(now Records, voter quorum.Member) bool {
	node, found := now.Member(voter.Node)
	if !found || !slices.Contains(now.Alive, voter.Node) {
		return false
	}
	// The vote says nothing about the data of another incarnation.
	if node.Incarnation != voter.Incarnation {
		return false
	}
	return voter != now.Failover.Value.Winner && !slices.Contains(s.abandoned, voter.Node)
}

// forcedBallots returns the votes that the operator overruled.
func forcedBallots(now Records) []record.Ballot {
	report := now.Failover.Value.Report
	if history := now.History.Value; clusterstate.ChosenByOperator(now) == now.Failover.Value.Winner {
		report = history[len(history)-1].Report
	}
	if report == nil {
		return nil
	}
	return report.Ballots
}

// streamFrom points the server at another voter, and reports whether that has succeeded.
func (e *Elector) streamFrom(ctx context.Context, now Records, source string, held pg.Position) bool {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout/2, "catching up")
	defer cancel()
	up, err := e.node.upstream(now, source)
	if err == nil {
		err = e.checkSameWAL(ctx, up, held)
	}
	if err == nil {
		up.NoDelay = true
		up.Slot = "" // the source may have no slot for this node
		err = e.cfg.Effects.run("election/catch-up", func() error { return e.cfg.Postgres.Follow(ctx, up) })
	}
	if err != nil {
		e.salvage.err = err
		return false
	}
	e.cfg.Logger.InfoContext(ctx, "streaming missing WAL before the promotion", "from", source)
	e.report(ElectionInfo{ID: now.Failover.Value.ID, Step: "catching up", Code: election.CodeCatchingUp})
	return true
}

// checkSameWAL returns an error if the local WAL may differ from a voter's at the same positions,
// because streaming would overwrite it. Only data of doubtful origin needs a comparison.
func (e *Elector) checkSameWAL(ctx context.Context, up pg.Upstream, held pg.Position) error {
	local := e.cfg.Memory.State()
	// An upstream was found to lack the local WAL, or to have other WAL, on the same timeline.
	hasDiffered := local.Ahead || local.Committed.Refuted
	// The timeline ID proves nothing if the data's origin is unknown, or if its promotion is not in
	// the cluster's history.
	lineageIsUnknown := local.Unproven || local.Strayed != 0
	if !hasDiffered && !lineageIsUnknown {
		return nil
	}
	last, err := e.cfg.Postgres.Fingerprint(ctx, held)
	if err != nil {
		return err
	}
	return e.cfg.Postgres.CompareWAL(ctx, up, last)
}

// remainingLoss returns a loss without the WAL that the winner has received since it was named.
func remainingLoss(loss *record.Loss, reached pg.Position) *record.Loss {
	if loss == nil || loss.Published.Timeline != reached.Timeline {
		return loss
	}
	less := *loss
	less.Bytes = min(loss.Bytes, uint64(loss.Published.LSN-min(reached.LSN, loss.Published.LSN)))
	return &less
}
