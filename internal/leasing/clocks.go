package leasing

import (
	"time"

	"github.com/benbjohnson/clock"
)

// Clocks combines a monotonic clock, which stops while the host is suspended, with the wall clock,
// which can be set back. Both fields are required.
type Clocks struct {
	Clock clock.Clock
	Wall  func() time.Time
}

// Instant is a point in time as read from both clocks.
type Instant struct{ clock, wall time.Time }

// Now returns the current instant.
func (c Clocks) Now() Instant { return Instant{clock: c.Clock.Now(), wall: c.Wall().Round(0)} }

// Since returns the time elapsed since past, using the greater value of the two clocks.
func (c Clocks) Since(past Instant) time.Duration {
	now := c.Now()
	return max(now.clock.Sub(past.clock), now.wall.Sub(past.wall))
}

// After reports whether i is later than other on the monotonic clock.
func (i Instant) After(other Instant) bool { return i.clock.After(other.clock) }

// Add returns the time d after i on the monotonic clock.
func (i Instant) Add(d time.Duration) time.Time { return i.clock.Add(d) }
