// Package lock implements named locks with fencing tokens and local deadlines on top of a
// distributed configuration store.
//
//   - [Locker] acquires, renews and releases locks within a single session. [Locker.Run] runs a job
//     on one holder at a time, [Locker.Observe] reports the current holder, and [Locker.Hold] runs
//     a function while a lock is held. Acquire waits for a lock and TryAcquire does not; both
//     return a Lease.
//   - [Lease] represents a held lock. It provides a context that is canceled before the lock can
//     pass to another holder, and a guard for transactions that only the holder may commit.
//
// The store can be any dcs.Store. This package does not import an implementation.
//
// # Caller responsibilities
//
//   - Stop all work under a lease within LockerConfig.Margin after the lease ends.
//   - Release a lock only after everything that it protects has stopped.
//   - Include Lease.Guard in every transaction that only the holder may commit. The store then
//     rejects writes from a former holder, regardless of clocks.
//
// Locker and Lease are safe for concurrent use. Locker.Close waits for the Locker's goroutines.
//
// # Reading order
//
// lease.go and locker.go define the API. The handling of lost replies is in session.go (renewal,
// key verification and cleanup), acquisition.go and adoption.go.
package lock
