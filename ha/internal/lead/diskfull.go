package lead

import (
	"time"

	"github.com/pghad/pghad/ha/internal/retry"
)

// FullDisk tracks a leader's attempts to switch over because its disk is full. Such a server still
// responds, but fails every operation that needs space. The state outlives the term, because the
// disk may still be full in the next term and the switchover may fail again.
type FullDisk struct {
	since time.Time   // zero once there has been free space for a TTL
	last  time.Time   // when the disk was last seen full
	none  time.Time   // since when it has had no space at all; zero if it has some
	tries retry.Pause // backoff after failed switchovers
}

// note records the state of the disk. Brief relief does not count, because a process that fails for
// lack of space releases some, and takes it again when it restarts.
func (d *FullDisk) note(v View) {
	switch {
	case v.Server.DiskFull != "":
		d.last = v.Now
		if d.since.IsZero() {
			d.since = v.Now
		}
	case v.Now.Sub(d.last) >= v.Timing.TTL:
		*d = FullDisk{}
	}
	switch {
	case !v.Server.NoSpace:
		d.none = time.Time{}
	case d.none.IsZero():
		d.none = v.Now
	}
}

// mustResign reports whether an election must take the place of the switchover, which needs space for
// a checkpoint and for the node's state. A restart in place would only lead to the next failure.
func (d *FullDisk) mustResign(v View) bool {
	switch {
	case d.since.IsZero():
		return false
	case v.SuccessorWithSpace == "":
		return false // A failover helps only if a member with free space can take over.
	case !v.OthersCanElect:
		return false // Without an election, the outage would last longer than a restart.
	case v.Maintenance:
		return false // No election may start.
	case v.PromisedNext:
		return false // The switchover that is under way must be resolved first.
	case v.Server.Ended():
		return true
	default:
		return v.Unsaved && v.Now.Sub(d.since) >= v.Timing.TTL
	}
}

// shouldSwitchOver reports whether to request a switchover to a member with free space. If there is
// no such member, the primary continues. The mayHandOver argument is State.MayHandOver.
func (d *FullDisk) shouldSwitchOver(v View, mayHandOver bool) bool {
	// A query whose temporary file takes the last space fails and releases it at once. If nothing is
	// released, the primary waits only until a replica that is just as full has reported that.
	isExhausted := mayHandOver && !d.none.IsZero() && v.Now.Sub(d.none) > v.Timing.Observe
	staysFull := isExhausted || v.Server.DiskFull != "" && v.Now.Sub(d.since) >= v.Timing.TTL/2
	isPossible := v.SwitchoverTarget != "" && !v.Maintenance
	backsOff := d.tries.Reason(v.Now) != ""
	if !staysFull || !isPossible || backsOff {
		return false
	}
	t := v.Timing.ElectionTimeout
	d.tries.Grow("a switchover was requested", v.Now, 2*t, 32*t)
	return true
}
