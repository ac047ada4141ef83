package pgmodel

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// This file models the parameters that must be at least as high on a standby as on its primary (rule
// C29 in the package documentation). One number stands for all five.

// limitName is the parameter that the model reports in pg.Status.LowLimits.
const limitName = "max_prepared_transactions"

// minVersionLimitPause is the first version in which a hot standby pauses instead of exiting.
const minVersionLimitPause = 140000

// errLowLimit interrupts a fence that needs a restart with a higher limit.
var errLowLimit = errors.New("replay has stopped because a limit is lower than on the primary")

// SetLimit configures a node's limit, such as max_prepared_transactions, for its next start. The
// default is zero. A primary writes a changed limit to its WAL. A standby with a lower one stops
// replaying there, until its controller starts it with the primary's value.
func (c *Cluster) SetLimit(node string, limit int) error {
	return c.do(fmt.Sprintf("limit of %s is %d", node, limit), func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		s.limit = limit
		return nil
	})
}

// startingLimit returns the limit with which the controller starts the server.
func (s *server) startingLimit() int {
	if s.disk.signal {
		return max(s.limit, s.disk.control.Limit)
	}
	return s.limit
}

// logLimit writes the limit of a server that has become a primary to the WAL, if it has changed.
func (p *process) logLimit() {
	control := &p.s.disk.control
	if p.ended() || p.limit == control.Limit {
		return
	}
	p.insert(KindLimit, nil).limit = p.limit
	p.flush()
	if !p.ended() {
		control.Limit = p.limit
	}
}

// replayLimit replays a KindLimit record, and reports whether replay can continue.
func (u *startup) replayLimit(p *process, r *Record) bool {
	control := &p.s.disk.control
	control.Limit = r.limit
	isChecked := p.s.disk.signal && !p.s.Witness && !p.s.c.without(RuleLowLimitStopsReplay)
	if !isChecked || r.limit <= p.limit {
		return true
	}
	p.replayed = r.Start
	if p.phase == phaseStarting && u.consistent(p) {
		p.phase = phaseStandby
	}
	isHotStandby := p.phase == phaseStandby && !p.snapshotPending
	if r.End > control.Minimum {
		control.Minimum = r.End
		control.MinimumTimeline = r.Timeline
	}
	p.s.lowLimit = true
	u.paused = isHotStandby && p.s.c.cfg.Version >= minVersionLimitPause
	p.s.limitPaused = u.paused
	return false
}

// exitForLimit ends a server whose replay is not, or no longer, paused at a KindLimit record.
func (p *process) exitForLimit() {
	how := p.s.exitState()
	if !p.s.limitPaused {
		how = pg.ProcessStopped // the controller knows the cause of this exit
	}
	p.end(how)
}

// lowLimits returns the value of pg.Status.LowLimits.
func (s *server) lowLimits() []string {
	if s.lowLimit {
		return []string{limitName}
	}
	return nil
}
