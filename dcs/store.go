package dcs

import (
	"context"
	"time"
)

// Revision identifies a write to a key. A key's revisions strictly increase, even across deletion
// and re-creation. Revisions of different keys must not be compared. Zero means that the key does
// not exist.
type Revision uint64

// SessionID identifies a session in the store. IDs are never reused. The empty ID means no session,
// so the key remains until it is deleted.
type SessionID string

// KV is the result of a linearizable read of one key. The caller owns Value.
type KV struct {
	Key      string
	Value    []byte
	Revision Revision  // revision of the last write
	Created  Revision  // revision at which the key was created; a lock's fencing token
	Session  SessionID // the session that the key is bound to, or ""
}

// Update is one notification from a watch. It contains either the complete state under the prefix,
// or an error if the connection was lost, in which case KVs is meaningless. After an error, the
// watch reconnects and delivers the complete state again. A brief disconnection may go unreported.
type Update struct {
	KVs []KV // sorted by key
	Err error
	// AsOf, if set, indicates how recent KVs is: KVs reflects every Commit that returned before
	// this time, measured on the store's configured clock. If AsOf is zero, the age of KVs is
	// unknown.
	AsOf time.Time
}

// Guard is a condition of a transaction. Set either Absent, or one or both of Revision and Created.
// Absent requires that the key does not exist. Revision requires that the key's last write has that
// revision. Created requires that the key exists and was created at that revision, which is how a
// lock is fenced.
//
// A revision guard never holds after the key was deleted and recreated, regardless of how the store
// counts revisions.
type Guard struct {
	Key      string
	Absent   bool
	Revision Revision
	Created  Revision
}

// Op is an operation in a transaction. It either deletes the key, or writes Value and binds the key
// to Session; an empty Session detaches it. Deleting a missing key succeeds.
//
// Writing a key with a different session moves it: the key survives the end of the old session, is
// deleted with the new one, and is never absent in between. Its Created revision stays the same or
// increases, because stores that cannot move a key recreate it. A client that moves a lock must
// therefore read its token afterwards.
type Op struct {
	Key     string
	Value   []byte
	Session SessionID
	Delete  bool
}

// Txn is an atomic transaction. A key may appear in several guards but in at most one operation. A
// Txn without operations performs a linearizable check of its guards.
type Txn struct {
	If   []Guard
	Then []Op
}

// Store is a connection to a distributed configuration store.
//
// A call returns when it has an outcome, its context is done or the store is closed. While no
// server is reachable, it waits for a connection until its context is done. If the context is
// already done, a read returns the context's error, and a write returns ErrUnavailable without
// sending anything.
type Store interface {
	// Get performs a linearizable read of one key: it reflects every Commit that returned before
	// Get was called. ErrNotFound guarantees that the key was absent at some instant during the
	// call. Other errors reveal nothing about the key.
	Get(ctx context.Context, key string) (KV, error)

	// List reads all keys that start with prefix, sorted by key. Each key is read linearizably: a
	// key that exists throughout the call is included, with a value at least as new as the start of
	// the call. The list is not a snapshot across keys; use the guards of a Commit to require a
	// consistent set. List returns (nil, nil) if no key matches. An error reveals nothing about the
	// keys.
	List(ctx context.Context, prefix string) ([]KV, error)

	// Watch delivers the current state under prefix, followed by newer states. States may be
	// skipped, but a key never goes backward, and the latest state is eventually delivered if the
	// connection lasts. A new update replaces an unread one, so a slow reader does not delay
	// others. The reader owns the delivered state. The same state may be delivered again with a
	// later Update.AsOf. A store may limit the rate of updates that contain many keys.
	//
	// The channel is closed only when ctx is done or the store is closed. A malformed prefix
	// results in a single Update with ErrInvalid.
	Watch(ctx context.Context, prefix string) <-chan Update

	// Commit applies txn and returns the revision assigned to the keys that it wrote, or zero if it
	// wrote none. The transaction is sent only once.
	//
	// Nothing was or will be written after ErrConflict (a guard failed at some instant during the
	// call), ErrSessionLost (an operation names a session that has ended), ErrUnavailable,
	// ErrInvalid and ErrClosed. After ErrAmbiguous the outcome is unknown, and the write may still
	// be applied later.
	Commit(ctx context.Context, txn Txn) (Revision, error)

	// NewSession opens a session that lives for at least its reported TTL, measured from before the
	// request was sent. The reported TTL is at least ttl. If ttl is not supported, the error wraps
	// ErrInvalid and states the allowed range. After ErrAmbiguous, an orphaned session may exist;
	// it has no keys and expires.
	//
	// The session does not end when ctx is done or the Store is closed.
	NewSession(ctx context.Context, ttl time.Duration) (Session, error)

	// Close closes the connection. It ends watches and calls in progress, and later calls fail with
	// ErrClosed. Sessions are left to expire, as if the process had died. Close is idempotent and
	// returns in bounded time even if no server is reachable.
	Close() error
}

// Session keeps keys alive. Its keys are deleted when it is closed, or when its TTL elapses without
// a successful Renew. The store may delete them later than that, but never earlier unless an
// operator ends the session.
type Session interface {
	// ID identifies the session in KV.Session and Op.Session. Unlike a key's value, it proves who
	// owns the key.
	ID() SessionID

	// TTL returns how long a successful NewSession or Renew keeps the session alive, measured from
	// when the request was sent.
	TTL() time.Duration

	// Renew makes exactly one attempt. A nil error guarantees that the session existed in the store
	// after the request was sent, but not that its keys still exist. ErrSessionLost is permanent:
	// no write in the session can be applied anymore, and its keys are deleted or about to be.
	// After any other error the outcome is unknown, and the caller should retry until the TTL runs
	// out.
	Renew(ctx context.Context) error

	// Close ends the session and deletes its keys. After it succeeds, no write in the session can
	// be applied and the keys are gone, or will be shortly if the session was already lost. Pass a
	// live context, not the one whose cancellation is the reason for closing. After an error, the
	// session may remain until it expires. Close is idempotent and may be retried.
	Close(ctx context.Context) error
}

// Prover is an optional interface for a Session that can renew itself and check guards more cheaply
// than in two separate calls. lock.Locker uses it when available.
type Prover interface {
	// RenewIf renews the session and then verifies that all guards hold at one instant.
	//
	// ErrConflict means that the session was renewed but a guard failed. ErrInvalid means that the
	// guards are malformed or too many for one transaction, and the outcome of the renewal is
	// unknown. In all other respects, and without guards, RenewIf behaves like Renew.
	RenewIf(ctx context.Context, guards []Guard) error
}
