package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

// endedAsync reports whether the next timeline after t was reserved while mode async
// was recorded. Then nothing but leases and guards kept the primary of t from taking
// writes beside its successor, and that may lack some.
func (o *oracle) endedAsync(t pg.Timeline) bool {
	next := pg.Timeline(0)
	for reserved := range o.reserved {
		if reserved > t && (next == 0 || reserved < next) {
			next = reserved
		}
	}
	return o.reserved[next] == quorum.ModeAsync
}

// guarded reports whether the guard of a host can be expected to have stopped its
// server by now, if its deadline has passed. A machine that stood still needs a
// moment.
func (s *simulation) guarded(h *host) bool {
	now := s.world.Now()
	return h.guard != nil && !h.Halted && now > h.Thawed+guardDelay && h.guard.paused == 0 && now > h.guard.thawed+guardDelay &&
		h.rates == 0 && now >= h.steady && now >= h.robbed
}

// decidesLoss reports whether an operator has decided in a term that a commit may be lost: by an election, or by recording a copy
// in place of all others. That may be on an older timeline than the commit, which no later term has begun then.
func (s *simulation) decidesLoss(term record.Term, row pgtest.Commit) bool {
	if term.Loss == nil || term.Cause != record.CauseOperator {
		return false
	}
	return term.Timeline > row.Timeline || term.Parent == 0 && !slices.ContainsFunc(s.records.History.Value, func(later record.Term) bool {
		return later.ID > term.ID && later.Timeline > term.Timeline && later.Timeline <= row.Timeline
	})
}

// stopped is told when a guard stops a server: in maintenance none does.
func (o *oracle) stopped(h *host) { o.inMaintenance(h.name, "is stopped by its guard") }
