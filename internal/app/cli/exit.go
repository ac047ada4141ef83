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
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/configkey"
)

// exitCode returns the exit code for err. The first matching rule applies.
func exitCode(err error) int {
	var (
		usage   *task.UsageError
		problem *config.Error
		outcome *task.Error
	)
	switch {
	case err == nil:
		return task.ExitDone
	case errors.As(err, &outcome):
		return outcome.Code
	case errors.As(err, &usage), errors.As(err, &problem), errors.Is(err, ha.ErrForeignData):
		return task.ExitUsage
	case errors.Is(err, dcs.ErrAmbiguous):
		return task.ExitUnknown
	case errors.Is(err, dcs.ErrConflict), errors.Is(err, admin.ErrRefused):
		return task.ExitRefused
	}
	return task.ExitFailed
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
