package httpcommand

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
)

// Outcome classifies an unsuccessful command.
type Outcome string

const (
	Refused Outcome = "refused" // definitely changed nothing
	Failed  Outcome = "failed"  // started, but did not succeed
	Unknown Outcome = "unknown" // may have taken effect, or may still do so
)

// Failure is the body of an error response.
type Failure struct {
	Error string `json:"error"`
	// Outcome is empty unless the response is the result of a command.
	Outcome Outcome `json:"outcome,omitempty"`
}

// Error describes an unsuccessful command and its HTTP status.
type Error struct {
	Status  int
	Outcome Outcome
	Text    string
	Err     error // may be nil
}

func (e *Error) Error() string { return e.Text }

func (e *Error) Unwrap() error { return e.Err }

// Refuse returns the error for a command that changed nothing.
func Refuse(status int, format string, args ...any) error {
	return &Error{Status: status, Outcome: Refused, Text: fmt.Sprintf(format, args...)}
}

// classify assigns an HTTP status and an outcome to err.
func (route Route) classify(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	e := &Error{
		Status:  cmp.Or(route.FailureStatus, http.StatusServiceUnavailable),
		Outcome: Failed,
		Text:    err.Error(),
		Err:     err,
	}
	switch {
	case errors.Is(err, dcs.ErrAmbiguous):
		e.Outcome = Unknown
	case errors.Is(err, admin.ErrRefused):
		e.Status = cmp.Or(route.RefusalStatus, http.StatusPreconditionFailed)
		e.Outcome = Refused
	case route.MultiStep:
	// The errors below prove only that the last store request had no effect.
	case errors.Is(err, dcs.ErrConflict):
		e.Status = http.StatusConflict
		e.Outcome = Refused
	case dcs.SurelyNotDone(err):
		e.Outcome = Refused
	}
	return e
}
