package memory

import (
	"context"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

const (
	maxAdvanceStep = 500 * time.Millisecond
	// renewalWait is how much real time Advance waits at each step for an overdue renewal.
	renewalWait = 250 * time.Millisecond
)

// Advance moves the cluster's mock clock forward by d and lets clients renew their sessions along
// the way. Sessions that are being renewed survive, and all others expire on time. A plain
// Mock.Add does not wait for the goroutines that it wakes, so it can jump past a renewal.
//
// Inside a testing/synctest bubble, Advance is deterministic and takes no real time. Outside of
// one, it waits up to about 1.5 s of real time for each session that is no longer renewed.
//
// Advance panics unless Config.Clock has an Add(time.Duration) method, as *clock.Mock does.
func (c *Cluster) Advance(d time.Duration) {
	mock, ok := c.cfg.Clock.(interface{ Add(d time.Duration) })
	if !ok {
		panic("memory: Advance requires a mock clock in Config.Clock")
	}
	for d > 0 {
		step, overdue := c.nextStep()
		for waited := time.Duration(0); overdue && waited < renewalWait; waited += time.Millisecond {
			_ = timectx.Pause(context.Background(), time.Millisecond)
			step, overdue = c.nextStep()
		}
		mock.Add(min(step, d))
		d -= step
	}
}

// nextStep returns how far Advance may move the clock at once. It also reports whether a session is
// overdue, meaning that a Locker should have renewed the session by now but does not yet consider
// it expired.
func (c *Cluster) nextStep() (step time.Duration, overdue bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	step = maxAdvanceStep
	now := c.cfg.Clock.Now()
	for _, s := range c.sessions {
		step = min(step, max(s.ttl/20, time.Millisecond))
		remaining := s.deadline.Sub(now)
		overdue = overdue || remaining <= s.ttl/2 && remaining > s.ttl/5
	}
	return step, overdue
}
