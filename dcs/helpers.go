package dcs

import (
	"context"
	"errors"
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

// Put writes a key unconditionally and detaches it from any session. A Put with an unknown outcome
// may be applied at any later time and overwrite newer data, so use it only for single-writer keys,
// administrative tools and tests. It returns the errors of Store.Commit.
func Put(ctx context.Context, s Store, key string, value []byte) (Revision, error) {
	return s.Commit(ctx, Txn{Then: []Op{{Key: key, Value: value}}})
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
