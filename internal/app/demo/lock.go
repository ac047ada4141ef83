package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/testbed"
)

// verifyLockKept watches the leader lock after a fault has ended. The before argument is the state
// of the cluster before the fault. verifyLockKept returns once the same node has held the lock
// continuously for longer than a lease TTL, which proves that the lease was renewed. The script
// fails if another node takes the lock, or if reacquiring the lock takes longer than a lease TTL.
func (p *play) verifyLockKept(ctx context.Context, before clusterview.View) error {
	hold := lockTracker{leader: before.Leader, need: p.timing.TTL + p.servers.expiryDelay}
	back := time.Now()
	p.lock = &Lock{Leader: before.Leader, TermBefore: before.Term}
	err := testbed.Until(ctx, 20*time.Millisecond, "the leader lock to be held", func(ctx context.Context) error {
		view, err := p.view(ctx)
		if err == nil {
			p.lock.TermAfter = view.Term
		}
		return hold.observe(view, err, time.Since(back))
	})
	if errors.Is(err, errLeaderChanged) {
		p.breakf("%s should have remained the leader, but %v", before.Leader, err)
		return nil
	}
	if err != nil {
		return err
	}
	p.lock.Kept = true
	p.lock.HeldAgainMS = hold.since.Milliseconds()
	if hold.since > p.timing.TTL {
		p.breakf("%s took %d ms to reacquire the leader lock, which is longer than a lease", before.Leader, p.lock.HeldAgainMS)
	}
	p.sayf("%s", p.lock)
	return nil
}

// errLeaderChanged indicates that another node holds the lock.
var errLeaderChanged = errors.New("another node is the leader")

// lockTracker measures how long a node has held the leader lock without interruption. All times are
// relative to the same starting point.
type lockTracker struct {
	leader string
	need   time.Duration // the required holding time
	held   bool
	since  time.Duration
}

// observe processes one read of the records. It returns nil once the node has held the lock long
// enough. If another node holds the lock, it returns errLeaderChanged as a final error. Otherwise
// it returns an error that describes the current state.
func (h *lockTracker) observe(view clusterview.View, err error, at time.Duration) error {
	switch {
	case err != nil:
		h.held = false
		return err
	case view.Leader != "" && view.Leader != h.leader:
		return testbed.FinalError{Err: fmt.Errorf("%w: %s", errLeaderChanged, view.Leader)}
	case view.Leader == "" || view.Term == 0:
		h.held = false
		return fmt.Errorf("there is no leader: %s", view.Why)
	case !h.held:
		h.held = true
		h.since = at
	}
	if at-h.since < h.need {
		return fmt.Errorf("%s has held the lock for only %s", h.leader, at-h.since)
	}
	return nil
}
