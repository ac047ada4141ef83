package pg

import (
	"errors"
	"time"
)

// Warrant is a write lease: permission for a server to accept writes until a deadline. It is backed
// by a lease in the store, by enough synchronous standbys that have promised not to elect another
// primary, or by maintenance mode. StartPrimary and Promote call Check immediately before they
// begin, and again before each irreversible step.
type Warrant interface {
	// Check returns nil while the write lease is valid. Otherwise it returns the reason why the
	// lease is not valid.
	Check() error
	// Until returns the latest time at which the write lease expires, by the holder's clock.
	Until() time.Time
}

// These errors are returned by Controller methods; test for them with errors.Is.
var (
	// ErrNoData indicates that the data directory is empty or missing.
	ErrNoData = errors.New("no data directory")
	// ErrNoWarrant indicates that the server has no valid write lease and must not accept writes.
	ErrNoWarrant = errors.New("no write lease")
	// ErrUnguarded indicates that a guard is configured but the running server has none, because it
	// was started manually.
	ErrUnguarded = errors.New("PostgreSQL was started manually and is running without its guard")
	// ErrNotRunning indicates that the operation requires a running server.
	ErrNotRunning = errors.New("server is not running")
	// ErrNotStopped indicates that a primary was not stopped because the switchover target could
	// not take over. The primary is still serving.
	ErrNotStopped = errors.New("server was not stopped and is still running")
	// ErrNotFenced indicates that a position was requested from a server that may still receive
	// WAL.
	ErrNotFenced = errors.New("server is not fenced")
	// ErrRewindImpossible indicates that pg_rewind cannot be used and that the node must be
	// re-cloned.
	ErrRewindImpossible = errors.New("rewind is not possible")
	// ErrIncompleteCopy indicates that a rewind or clone was interrupted. The data directory must
	// never be started.
	ErrIncompleteCopy = errors.New("data directory is incomplete after an interrupted rewind or clone")
	// ErrWrongTimeline indicates that a promotion selected a timeline other than the reserved one.
	// The server has been stopped.
	ErrWrongTimeline = errors.New("promotion did not select the reserved timeline")
	// ErrUnsupported indicates that the server's version or settings do not support the operation.
	ErrUnsupported = errors.New("not supported by this server")
)
