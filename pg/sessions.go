package pg

import "errors"

// ErrNoSessions indicates that an operation failed only because the controller gets no working
// session on a running server. See Status.SessionFailure.
var ErrNoSessions = errors.New("the server accepts no new sessions")

// ErrOverloaded indicates that a SelfCheck has timed out on a server that lacks CPU time.
var ErrOverloaded = errors.New("the server is overloaded")

// SessionFailure describes how a new session failed. The zero value means that none has.
type SessionFailure struct {
	// Code is the SQLSTATE, SessionTimeout or SessionBroken. Servers with equal codes fail in the same
	// way.
	Code    string `json:"code"`
	Message string `json:"message"`
}

// These values of SessionFailure.Code mean that the server gave no answer.
const (
	SessionTimeout = "timeout" // the login or a query hangs
	SessionBroken  = "broken"  // the connection could not be opened, or was closed
)

// IsZero reports whether no session has failed.
func (f SessionFailure) IsZero() bool { return f.Code == "" }
