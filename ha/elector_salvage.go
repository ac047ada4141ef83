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

// salvage is the progress of a winner that is streaming the WAL of other nodes before it takes the
// leadership.
type salvage struct {
	began     time.Time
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

// salvageWAL makes the winner stream from a running node that has more WAL. It returns that node, or ""
// if nothing more can be gained. Errors count only as a lack of progress. There are two reasons:
//
//   - A forced winner takes the WAL of the voters that the operator has overruled, so that no more commits
//     are lost than necessary.
//   - A winner that needs the acknowledgments of a replica outside the quorum, as in sync mode, takes that
//     replica's WAL. The replica would otherwise have to be rewound first, while clients wait.
func (e *Elector) salvageWAL(ctx context.Context, now Records) string {
	s := &e.salvage
	if nonce := now.Failover.Value.Nonce; s.nonce != nonce {
		*s = salvage{nonce: nonce, began: e.cfg.Clock.Now()}
	}
	var offers []record.Ballot
	switch {
	case isForced(now):
		offers = forcedBallots(now)
	case e.cfg.Clock.Since(s.began) < e.cfg.Timing.Observe: // After that, a rewind may be faster.
		offers = neededOutsiders(now)
	}
	if len(offers) == 0 || e.node.upstream == nil {
		return ""
	}
	held := e.cfg.Memory.State().Published
	status, err := e.status(ctx)
	if err == nil && status.IsStandby() {
		held = status.Held()
	}
	source := s.chooseSource(now, offers, held)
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

// chooseSource returns the most advanced running node whose WAL continues a position, or "".
func (s *salvage) chooseSource(now Records, offers []record.Ballot, held pg.Position) (source string) {
	most := held
	for _, ballot := range offers {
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

// isPossibleSource reports whether a node other than the winner is running and has not been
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

// neededOutsiders returns the published positions of the replicas outside the quorum, if too few other
// nodes have voted to acknowledge the winner's commits.
func neededOutsiders(now Records) (offers []record.Ballot) {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	history := now.History.Value
	if state.Handover != nil || state.Report == nil || len(history) == 0 {
		return nil
	}
	voters := slices.DeleteFunc(slices.Clone(state.Report.Ballots), func(b record.Ballot) bool { return b.Position.LSN == 0 })
	if len(voters) > recorded.K { // They include the winner.
		return nil
	}
	last := history[len(history)-1]
	for _, name := range now.Alive {
		node, _ := now.Member(name)
		m := quorum.Member{Node: name, Incarnation: node.Incarnation}
		if recorded.InD(m) || node.NoSync {
			continue
		}
		// Only a replica that has verified its stream in the last term is known to have that primary's WAL.
		if node.Pledge == last.ID && node.Timeline == last.Timeline {
			offers = append(offers, record.Ballot{Member: m, Position: pg.Position{Timeline: node.Timeline, LSN: pg.LSN(node.XlogLSN)}})
		}
	}
	return offers
}

// streamFrom points the server at another node, and reports whether that has succeeded.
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
