package dcs

import (
	"errors"
	"fmt"
)

// Sentinel errors for use with errors.Is. Every error from an implementation wraps exactly one of
// them, except that a canceled read returns the context's error.
var (
	// ErrNotFound indicates that the key definitely does not exist.
	ErrNotFound = errors.New("key not found")
	// ErrConflict indicates that a guard failed and nothing was written.
	ErrConflict = errors.New("transaction condition failed")
	// ErrSessionLost indicates that the session no longer exists. The condition is permanent.
	ErrSessionLost = errors.New("session lost")
	// ErrUnavailable indicates that the store could not serve the request. For a write, it
	// guarantees that nothing was written.
	ErrUnavailable = errors.New("store unavailable")
	// ErrAmbiguous indicates that a write may or may not have been applied, and may still be
	// applied later.
	ErrAmbiguous = errors.New("outcome unknown")
	// ErrInvalid indicates an invalid request, such as a malformed key, an unsupported TTL, or a
	// contradictory or oversized transaction. Nothing was done.
	ErrInvalid = errors.New("invalid request")
	// ErrClosed indicates that the store has been closed.
	ErrClosed = errors.New("store closed")
)

// ErrDenied indicates that the store is reachable but rejects this client's credentials or
// permissions, so waiting does not help. It wraps ErrUnavailable.
var ErrDenied = fmt.Errorf("%w: access denied", ErrUnavailable)

// ErrNewer indicates that a record has a newer format than this program supports.
var ErrNewer = errors.New("record of a newer format")
