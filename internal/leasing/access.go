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
	// Yield lets the same Locker's next acquisition of the key replace this ended, unreleased
	// lease. The work that it protects continues under the new lease.
	Yield()
	// Discard abandons a lease that has ended and protects nothing. Unlike Release, it does not
	// wait for the store.
	Discard()
}

// Locker exposes the *lock.Locker operations that only package ha needs.
type Locker interface {
	Clocks() Clocks
	Timing() Timing
	Logger() *slog.Logger
	// InForce returns the current valid session, or "" if there is none.
	InForce() dcs.SessionID
	// Lasting opens a session if necessary. The returned function reports how long a lease in that
	// session would last without further renewals.
	Lasting(ctx context.Context) (left func() time.Duration, err error)
}

// LeaseOf and LockerOf take a *lock.Lease and a *lock.Locker. Package lock sets them, because this
// package cannot import it.
var (
	LeaseOf  func(lease any) Lease
	LockerOf func(locker any) Locker
)
