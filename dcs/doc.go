// Package dcs defines the interface to a distributed configuration store: a small, linearizable
// key-value store with guarded transactions, sessions and watches. The locks, elections and records
// of package ha are built on it.
//
// Packages dcs/etcd, dcs/zk, dcs/postgres, dcs/consul, dcs/kubernetes, dcs/s3 and dcs/dynamodb
// implement it, and dcs/memory provides an in-process store for tests. Package dcs/dcstest is the
// conformance suite for implementations, and dcs/sim simulates programs that use a Store.
//
// # Model
//
// Each key has a value, the revision of its last write and the revision of its creation. A key can
// be bound to a session, and is then deleted when the session ends. All writes go through Commit,
// which applies all operations if all guards hold, and nothing otherwise. Create, CompareAndSwap,
// Put and Delete are helpers on top of Commit.
//
// # Three possible outcomes
//
// A write has succeeded (nil), has definitely failed (ErrConflict, ErrUnavailable, ErrSessionLost,
// ErrInvalid, ErrClosed), or has an unknown outcome (ErrAmbiguous). An unknown outcome is not a
// failure: the write may have been applied, or may be applied later. Before relying on such a key,
// a client must rewrite it, guarded by the revision that it just read, so that the delayed write
// can no longer succeed. A failed read reveals nothing about a key, so an error must never be
// treated as an empty result.
//
// An implementation may report a definite failure only for responses that the store documents as
// being sent before it does anything. Errors that a gateway or proxy could have generated, such as
// status 503 or a closed connection, are unknown outcomes. A write that a proxy sent twice must not
// be reported as a conflict with itself. dcstest.Gateway tests these cases. Clients should still
// tolerate an implementation that gets this wrong; for example, lock.Locker deletes any lock key in
// its own session that no lease uses.
//
// # Guarantees
//
// Each guarantee is weak enough to hold for all supported stores, so a caller that relies only on
// these can switch stores. In addition to the guarantees documented on each method:
//
//   - Commit, Get and each individual key of a List are linearizable.
//   - A key's revisions only increase, even across deletion and re-creation, which makes Created a
//     fencing token. Revisions of different keys must not be compared, because some stores count
//     per key.
//   - All keys in a transaction should be in the same two-segment directory, /namespace/cluster/. A
//     store that keeps each cluster in one object rejects other transactions with ErrInvalid.
//   - A transaction can hold at least 64 guards and operations and 256 KiB of keys and values.
//     Larger ones may be rejected with ErrInvalid, and the error then states the size and the
//     limit.
//   - A session never expires early. No other client's transaction sees a bound key as absent until
//     the TTL has elapsed, on an accurate clock, since the last successful renewal was sent. If the
//     store has no clock of its own (DynamoDB, Kubernetes), competing clients use theirs, so the
//     caller must allow for drift on both sides, as lock.Locker does. There is no upper bound on
//     how long the key remains; it may be twice the TTL.
//   - A watch is only a hint to read again. It may skip states, be delayed, and miss that a key was
//     deleted and recreated (compare Created). It never goes backward and never ends on its own.
//
// # Not guaranteed
//
//   - A List is not necessarily a snapshot.
//   - A key that Get returns may already be deleted when the call returns.
//   - A session may be lost even though it was just renewed.
//   - A store that was restored from a backup does not report it. The only sign is a revision lower
//     than one seen before, which the caller must track.
//
// # Caller responsibilities
//
// Methods do not retry, with one exception: a request that the server rejected for expired
// credentials is resent after logging in again. Calls are limited only by their context, so always
// set a deadline. Backends provide only one-shot calls and do not decide when a lease has expired;
// all timing logic is in lock.Locker. Keys must satisfy ValidateKey.
//
// Every implementation is safe for concurrent use and leaves no goroutines running after Close.
package dcs
