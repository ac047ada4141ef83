package dcs

import (
	"context"
	"errors"
	"fmt"
)

// At returns a guard that holds if the key's last write has revision rev. If rev is zero, the key
// must be absent.
func At(key string, rev Revision) Guard {
	if rev == 0 {
		return Guard{Key: key, Absent: true}
	}
	return Guard{Key: key, Revision: rev}
}

// Held returns a fencing guard. The guard holds if the key's creation revision equals the given
// token and the key has not been deleted since, regardless of later writes.
func Held(key string, token Revision) Guard { return Guard{Key: key, Created: token} }

// Create writes a key that must not exist. It returns ErrConflict if the key exists, and otherwise
// the errors of Store.Commit.
func Create(ctx context.Context, s Store, key string, value []byte, session SessionID) (Revision, error) {
	return CompareAndSwap(ctx, s, key, 0, value, session)
}

// CompareAndSwap writes a key if its last write has revision rev; zero means that the key must not
// exist. It returns ErrConflict if the key has changed, and otherwise the errors of Store.Commit.
func CompareAndSwap(ctx context.Context, s Store, key string, rev Revision, value []byte, session SessionID) (Revision, error) {
	return s.Commit(ctx, Txn{
		If:   []Guard{At(key, rev)},
		Then: []Op{{Key: key, Value: value, Session: session}},
	})
}

// Delete removes a key if its last write has revision rev, which must not be zero. It returns
// ErrConflict if the key was changed or deleted, and otherwise the errors of Store.Commit.
func Delete(ctx context.Context, s Store, key string, rev Revision) error {
	_, err := s.Commit(ctx, Txn{
		If:   []Guard{{Key: key, Revision: rev}},
		Then: []Op{{Key: key, Delete: true}},
	})
	return err
}

// Put writes a key unconditionally and detaches it from any session. A Put with an unknown outcome
// may be applied at any later time and overwrite newer data, so use it only for single-writer keys,
// administrative tools and tests. It returns the errors of Store.Commit.
func Put(ctx context.Context, s Store, key string, value []byte) (Revision, error) {
	return s.Commit(ctx, Txn{Then: []Op{{Key: key, Value: value}}})
}

// Settle resolves an unknown outcome after ErrAmbiguous. It reads the key and rewrites the same
// value, guarded by the revision that it read and bound to the same session. After it succeeds, no
// earlier write that was guarded by the key's revision can be applied, so the caller can rely on
// the returned value.
//
// ErrNotFound means that the key does not exist. A delayed creation may then still be applied,
// which can only be prevented by creating the key. ErrConflict means that the key was written
// concurrently, and Settle can be retried. Other errors come from Store.Get and Store.Commit.
func Settle(ctx context.Context, s Store, key string) (KV, error) {
	kv, err := s.Get(ctx, key)
	if err != nil {
		return KV{}, fmt.Errorf("settle %s: %w", key, err)
	}
	rev, err := CompareAndSwap(ctx, s, key, kv.Revision, kv.Value, kv.Session)
	if err != nil {
		return KV{}, fmt.Errorf("settle %s: %w", key, err)
	}
	kv.Revision = rev
	return kv, nil
}

// SurelyNotDone reports whether err guarantees that a write was not applied and never will be. It
// returns false for nil, ErrAmbiguous and any error that this package does not define.
func SurelyNotDone(err error) bool {
	if errors.Is(err, ErrAmbiguous) {
		return false
	}
	for _, sentinel := range []error{ErrConflict, ErrUnavailable, ErrSessionLost, ErrInvalid, ErrClosed} {
		if errors.Is(err, sentinel) {
			return true
		}
	}
	return false
}
