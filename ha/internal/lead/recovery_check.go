package lead

import (
	"fmt"

	"github.com/pghad/pghad/pg"
)

// RecoveryCheck compares the WAL of a crashed primary with the WAL of every standby that may have
// received some: the recorded members, and any other replica that was streaming.
type RecoveryCheck struct {
	Primary  WALEnd
	Standbys []WALEnd
}

// WALEnd is the end of one node's WAL, or the reason why it is unknown.
type WALEnd struct {
	Node     string
	Position pg.Position
	Err      error
}

// ahead returns the standby that has the most WAL on timeline, if that is more than the primary has.
func (c *RecoveryCheck) ahead(timeline pg.Timeline) (best WALEnd, found bool) {
	best = c.Primary
	if c.Primary.Err != nil {
		return best, false
	}
	for _, s := range c.Standbys {
		isComparable := s.Err == nil && s.Position.Timeline == timeline
		if isComparable && s.Position.Compare(best.Position) > 0 {
			best = s
			found = true
		}
	}
	return best, found
}

// decide returns the plan in the start argument if the primary still has all the WAL that it wrote
// on the given timeline. Otherwise the leader resigns, and an election finds the most advanced copy
// and begins a new timeline.
func (c *RecoveryCheck) decide(timeline pg.Timeline, start Plan) Plan {
	resign := func(format string, args ...any) Plan {
		return Plan{Action: Resign, Why: "cannot restart the crashed primary in place: " + fmt.Sprintf(format, args...)}
	}
	if s, found := c.ahead(timeline); found {
		plan := resign("its WAL is damaged and ends at %s, but standby %s has WAL up to %s", c.Primary.Position, s.Node, s.Position)
		plan.Written = s.Position
		return plan
	}
	// A standby that does not answer may have the only intact copy of a commit. Even if enough
	// others have answered to rule that out, an unchecked standby that is ahead by unacknowledged
	// WAL would diverge from the primary, and no timeline switch would reveal the divergence.
	for _, node := range append([]WALEnd{c.Primary}, c.Standbys...) {
		switch {
		case node.Err != nil:
			return resign("the WAL position of %s is unknown: %v", node.Node, node.Err)
		case node.Position.Timeline != timeline:
			return resign("%s is on timeline %d instead of %d", node.Node, node.Position.Timeline, timeline)
		}
	}
	return start
}

// startPrimary restarts the primary in place. If the primary crashed while synchronous replication
// was in effect, a RecoveryCheck runs first. The why argument is the reason to report for the
// start.
func (s *State) startPrimary(v View, why string) Plan {
	if v.Deserted {
		return Plan{Action: Wait, Why: "PostgreSQL was shut down, because too few nodes are running to keep the write lease"}
	}
	plan := Plan{Action: StartPrimary, Why: why, Setting: v.Quorum.PrimarySetting(v.Relaxed)}
	// Crash recovery stops at the first invalid record. If WAL is damaged, a restart in place would
	// drop the commits after that record, and the standbys would then overwrite their copies with
	// the primary's new WAL.
	if !v.Disk.Clean && v.Quorum.K > 0 {
		if v.Check == nil {
			return Plan{Action: CheckRecovery, Why: why, Members: v.Quorum.Members}
		}
		plan = v.Check.decide(v.Reserved, plan)
	}
	if plan.Action == StartPrimary {
		s.failures++
	}
	return plan
}
