package leasing

import (
	"context"
	"log/slog"
	"time"

	"github.com/pghad/pghad/dcs"
)

// Lease exposes the *lock.Lease operations that only package ha needs.
type Lease interface {
	// Remaining returns the time until the lease expires on either clock, or zero if it has ended.
	Remaining() time.Duration
	// OnRenewal registers f to be called after each renewal. f must not block.
	OnRenewal(f func())
	// Yield allows the same Locker to reacquire the key while this lease has ended but has not been
	// released. The work that this lease protected continues under the new lease.
	Yield()
	// Discard abandons a lease that has ended and no longer protects any work. Unlike Release, it
	// does not wait for the store.
	Discard()
}

// Locker exposes the *lock.Locker operations that only package ha needs.
type Locker interface {
	Clocks() Clocks
	Timing() Timing
	Logger() *slog.Logger
	// Closed reports whether the Locker has been closed or abandoned.
	Closed() bool
	// RequireHealth sets a check that applies in addition to LockerConfig.HealthCheck. It must not block.
	RequireHealth(check func() error)
	// InForce returns the current valid session, or "" if there is none.
	InForce() dcs.SessionID
	// ReleaseUnheld schedules the deletion of the listed locks that are bound to the current session
	// although the Locker does not hold them, apart from the key except. A store that is restored
	// together with its sessions brings back released locks, which the Locker would renew forever.
	ReleaseUnheld(listed []dcs.KV, except string)
	// Lasting opens a session if necessary. The returned function reports how long a lease in that
	// session would last without further renewals.
	Lasting(ctx context.Context) (left func() time.Duration, err error)
}

// LeaseOf and LockerOf convert a *lock.Lease and a *lock.Locker to the interfaces above. Package
// lock sets these variables, because this package cannot import package lock.
var (
	LeaseOf  func(lease any) Lease
	LockerOf func(locker any) Locker
)
