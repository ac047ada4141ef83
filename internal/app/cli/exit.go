package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/configkey"
)

// Exit codes.
const (
	ExitDone    = 0
	ExitRefused = 1 // the request was refused; nothing was changed
	ExitUsage   = 2 // usage or configuration error; nothing was changed
	ExitFailed  = 3 // the operation failed, or the cluster is unreachable
	ExitUnknown = 4 // the operation may or may not have taken effect
)

// usageError reports an invalid command line.
type usageError struct{ err error }

func (e *usageError) Error() string {
	return e.err.Error() + "; see pghad --help"
}

func (e *usageError) Unwrap() error { return e.err }

// outcomeError is an error with an explicit exit code.
type outcomeError struct {
	code int
	err  error
}

func (e *outcomeError) Error() string { return e.err.Error() }

func (e *outcomeError) Unwrap() error { return e.err }

// exitCode returns the exit code for err. The first matching rule applies.
func exitCode(err error) int {
	var (
		usage   *usageError
		problem *config.Error
		outcome *outcomeError
	)
	switch {
	case err == nil:
		return ExitDone
	case errors.As(err, &outcome):
		return outcome.code
	case errors.As(err, &usage), errors.As(err, &problem), errors.Is(err, ha.ErrForeignData):
		return ExitUsage
	case errors.Is(err, dcs.ErrAmbiguous):
		return ExitUnknown
	case errors.Is(err, dcs.ErrConflict), errors.Is(err, admin.ErrRefused):
		return ExitRefused
	}
	return ExitFailed
}

// report prints an error. Configuration errors are printed without a prefix, so that they start
// with file, line and column, which editors can jump to.
func report(w io.Writer, err error) {
	if err == nil {
		return
	}
	if problem, ok := errors.AsType[*config.Error](err); ok {
		fmt.Fprintln(w, clusterstate.Printable(problem.Error()))
		return
	}
	fmt.Fprintln(w, "pghad: "+clusterstate.Printable(configkey.InKeys(strings.TrimSpace(err.Error()))))
}
