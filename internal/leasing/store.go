package leasing

import (
	"fmt"

	"github.com/pghad/pghad/dcs"
)

// GuardLimiter is an optional interface of a dcs.Session whose store can verify many guards
// (transaction conditions) in one request.
type GuardLimiter interface {
	// MaxGuards returns the number of guards that a Locker should send in one request.
	MaxGuards() int
}

// ErrMissingPrivileges is a dcs.ErrDenied that a store reports when it has authenticated the client
// but the client was not granted access to the keys. Unlike an expired credential, this cannot be
// resolved without an administrator.
var ErrMissingPrivileges = fmt.Errorf("%w", dcs.ErrDenied)
