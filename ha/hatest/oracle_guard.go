package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// endedAsync reports whether the timeline after t was reserved in async mode. In that mode only
// leases and guards prevent two writable primaries, and the successor may lack commits.
func (o *oracle) endedAsync(t pg.Timeline) bool {
	next := pg.Timeline(0)
	for reserved := range o.reserved {
		if reserved > t && (next == 0 || reserved < next) {
			next = reserved
		}
	}
	return o.reserved[next] == quorum.ModeAsync
}

// guarded reports whether a host's guard can be expected to have stopped its server if the deadline
// has passed. A host or guard that was just resumed needs up to guardDelay. In maintenance mode
// there is no deadline, and a restored store can end that mode without the host's knowledge.
func (s *simulation) guarded(h *host) bool {
	now := s.world.Now()
	return h.guard != nil && !h.Halted && now > h.Thawed+guardDelay && h.guard.paused == 0 && now > h.guard.thawed+guardDelay &&
		h.rates == 0 && now >= h.clockOKAt && now >= h.revokedUntil && !h.maintenanceLost
}

// decidesLoss reports whether an operator accepted the loss of a commit in the given term. An
// operator can do so by forcing an election, or by declaring one node's data to be the only valid
// copy. In the second case that data may be on an older timeline than the commit, provided that no
// later term started the commit's timeline.
func (s *simulation) decidesLoss(term stored.Term, row pgmodel.Commit) bool {
	if term.Loss == nil || term.Cause != stored.CauseOperator {
		return false
	}
	return term.Timeline > row.Timeline || term.Parent == 0 && !slices.ContainsFunc(s.records.History.Value, func(later stored.Term) bool {
		return later.ID > term.ID && later.Timeline > term.Timeline && later.Timeline <= row.Timeline
	})
}

// stopped is called when a guard stops a server, which must not happen in maintenance mode.
func (o *oracle) stopped(h *host) { o.forbidInMaintenance(h.name, "was stopped by its guard") }
