package lead

import (
	"errors"
	"time"
)

// BackoffWindow is how long a failover counts as recent.
const BackoffWindow = 10 * time.Minute

// MayHandOver reports whether the leader may give up its role because of a fault without tolerating
// that fault for a TTL first.
func (s *State) MayHandOver(v View) bool {
	// A fault that follows the primary's role, such as a load that no disk can bear, must not move that
	// role every few seconds. Each recent failover doubles the time for which a new leader stays.
	const mostDoublings = 7
	backoff := v.Timing.Observe << min(s.failovers, mostDoublings)
	switch {
	case v.Maintenance:
		return false // No election may start.
	case !s.hasSuccessor:
		return false // The cluster would be left without a primary.
	default:
		return s.failovers == 0 || v.Now.Sub(s.Began) >= backoff
	}
}

// ErrStorageLost marks an error that proves that the server has lost its storage. Unlike a timeout, such
// an error cannot be a sign of load.
var ErrStorageLost = errors.New("the storage of the data directory has failed")

func provesFailure(err error) bool { return errors.Is(err, ErrStorageLost) }

// handOver resigns because of such a proof. The node abstains, because it may have the most WAL.
func handOver(proof error) Plan { return Plan{Action: Resign, Abstain: true, Why: proof.Error()} }

// Passed returns when a self-check last succeeded or was excused.
func (s *State) Passed() time.Time { return s.passed }
