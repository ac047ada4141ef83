// Package retry implements backoff for failed operations.
package retry

import "time"

// Pause holds the reason for a failure and the earliest time for a retry. The zero Pause allows an
// immediate attempt.
type Pause struct {
	Why   string
	Until time.Time

	last time.Duration // the length of the previous pause
}

// Reason returns the reason for the failure while the pause lasts, and "" afterward.
func (p Pause) Reason(now time.Time) string {
	if !now.Before(p.Until) {
		return ""
	}
	return p.Why
}

// Grow starts a new pause that is twice as long as the previous one. The arguments first and
// longest are its minimum and maximum length.
func (p *Pause) Grow(why string, now time.Time, first, longest time.Duration) {
	p.last = min(max(first, 2*p.last), longest)
	p.Why = why
	p.Until = now.Add(p.last)
}
