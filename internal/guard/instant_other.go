//go:build !linux

package guard

import "time"

// started is the origin of the monotonic clock.
var started = time.Now()

// Now reads both clocks. The readings are never compared with a guard's, because the guard does not
// run on this system.
func Now() Instant {
	now := time.Now()
	return Instant{Boot: int64(now.Sub(started)), Wall: now.UnixNano()}
}
