package lock

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
)

// Sentinel errors for use with errors.Is. ErrExpired, ErrLockLost, ErrUnhealthy, ErrReleased and
// dcs.ErrSessionLost are also the possible causes of a lease's context.
var (
	// ErrHeld indicates that another Lease holds the lock. It is wrapped in a *HeldError that
	// identifies the holder.
	ErrHeld = errors.New("lock is held")
	// ErrExpired indicates that the lease was not renewed in time.
	ErrExpired = errors.New("lease expired")
	// ErrLockLost indicates that the lock key was deleted, recreated or moved to another session.
	// Another process may already hold the lock.
	ErrLockLost = errors.New("lock was lost")
	// ErrUnhealthy indicates that LockerConfig.HealthCheck failed.
	ErrUnhealthy = errors.New("holder is not healthy")
	// ErrReleased indicates that the lease was released deliberately.
	ErrReleased = errors.New("lease released")
	// ErrOverrun indicates that work was still running after its lease ended and
	// LockerConfig.Margin elapsed. The work may overlap with the next holder's work and must be
	// stopped forcibly. The Locker does not acquire the lock again until the work returns.
	ErrOverrun = errors.New("work outlived its lease")
	// ErrClosed indicates that the component has been closed.
	ErrClosed = errors.New("closed")
)

// HeldError reports that a lock is held, and by whom. It wraps ErrHeld.
type HeldError struct {
	Key string
	// Holder is the lock key or its companion key, as read after the attempt. It is only a hint and
	// may be outdated. Its Revision is zero if the lock changed hands too quickly for a holder to
	// be seen, or if this Locker is itself acquiring the lock.
	Holder dcs.KV
	// Returned is non-nil if this Locker is still running a function that Hold started under an
	// earlier lease, which has ended. The channel is closed when that function returns.
	Returned <-chan struct{}
}

func (e *HeldError) Error() string {
	if e.Returned != nil {
		return fmt.Sprintf("lock %s cannot be acquired until the work under its previous lease (token %d) returns", e.Key, e.Holder.Created)
	}
	if e.Holder.Revision == 0 {
		return fmt.Sprintf("lock %s is held", e.Key)
	}
	if e.Holder.Key == e.Key+twinSuffix {
		return fmt.Sprintf("lock %s is held until its holder %.100q (session %s) notices that the key was deleted, or until %s is also deleted",
			e.Key, e.Holder.Value, e.Holder.Session, e.Holder.Key)
	}
	return fmt.Sprintf("lock %s is held by %.100q in session %s", e.Key, e.Holder.Value, e.Holder.Session)
}

// Unwrap returns ErrHeld.
func (e *HeldError) Unwrap() error { return ErrHeld }
