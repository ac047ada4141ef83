package lead

import (
	"time"

	"github.com/pghad/pghad/ha/internal/retry"
)

// FullDisk tracks a leader's attempts to switch over because its disk is full. Such a server still
// responds, but fails every operation that needs space. The state outlives the term, because the
// disk may still be full in the next term and the switchover may fail again.
type FullDisk struct {
	since time.Time   // zero while there is free space
	tries retry.Pause // backoff after failed switchovers
}

// shouldSwitchOver reports whether to request a switchover to a member with free space. If there is
// no such member, the primary continues.
func (d *FullDisk) shouldSwitchOver(v View) bool {
	if v.Server.DiskFull == "" {
		*d = FullDisk{}
		return false
	}
	if d.since.IsZero() {
		d.since = v.Now
	}
	if v.SwitchoverTarget == "" || v.Maintenance || v.Now.Sub(d.since) < v.Timing.TTL/2 || d.tries.Reason(v.Now) != "" {
		return false
	}
	t := v.Timing.ElectionTimeout
	d.tries.Grow("a switchover was requested", v.Now, 2*t, 32*t)
	return true
}
