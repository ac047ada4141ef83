package ha

import (
	"time"

	"github.com/pghad/pghad/ha/role"
)

// isUrgent reports whether clients are waiting for this node's next action. If so, the node defers
// publishing its state and releasing locks, because each of those is a write to the store. It
// defers them for at most Timing.Observe, so that a slow node still reports why it is slow.
func (n *Node) isUrgent(plan role.Plan, v observation) bool {
	replica := n.follower.replicaState(v)
	elects := plan.Action == role.Elect && (v.server.IsStandby() || replica.HandedOverCleanly())
	admits := plan.Action == role.Lead && v.storeErr == nil && (!v.server.IsPrimary() || !v.server.GateOpen)
	turns := plan.Action == role.Follow && (replica.CanRepoint() || replica.HandedOverCleanly())
	now := n.cfg.Clock.Now()
	if !elects && !admits && !turns || n.publisher.alive == nil { // an election may depend on the alive lock
		n.urgentSince = time.Time{}
		return false
	}
	if n.urgentSince.IsZero() {
		n.urgentSince = now
	}
	return now.Sub(n.urgentSince) < n.cfg.Timing.Observe
}

// backoff returns the pause before the next step. While the plan stays the same, the pause grows up
// to the observation interval, so that a node that waits for hours does not poll a hundred times
// per second.
func (n *Node) backoff(same bool, wanted time.Duration) time.Duration {
	if !same {
		n.pause = 0
	}
	if wanted >= n.cfg.Timing.Observe || wanted <= 0 {
		n.pause = 0
		return wanted
	}
	n.pause = min(max(wanted, n.pause+n.pause/4), n.cfg.Timing.Observe)
	return n.pause
}

// sleep waits until the loop is woken, but for at most d.
func (n *Node) sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	timer := n.cfg.Clock.AfterFunc(d, n.wakeUp)
	<-n.wake
	timer.Stop()
}

// shortPause is the initial pause between observations while an operation is in progress. It grows
// with backoff. Any event from the store or the server ends a pause early.
const shortPause = 10 * time.Millisecond
