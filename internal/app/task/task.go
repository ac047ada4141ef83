// Package task defines what the procedures behind pghad's commands share: their user interface,
// their connection to a cluster, and the errors that select an exit code. Package cli parses the
// flags, supplies these, and prints a procedure's result.
package task

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

// UI is a procedure's channel to the user.
type UI interface {
	// Sayf reports a line of progress on standard error.
	Sayf(format string, args ...any)
	// Print writes to standard output. It is for text that cannot wait for the procedure's result.
	Print(text string) error
	// Confirm shows the notes and prompts, unless the user has agreed in advance. It returns a refusal
	// if the user declines.
	Confirm(ctx context.Context, question string, notes ...string) error
}

// Session is a command's connection to the user and to a cluster.
type Session struct {
	UI
	Cluster string // the cluster's name
	Timing  config.Timing
	By      string // the author that is recorded with a change
	// Sources locates the command's configuration, for a step that needs more than a client's part.
	Sources config.Options

	// Records reads the cluster's records.
	Records func(context.Context) (stored.Cluster, error)
	// Explain converts the error of a request to the store, so that all commands report an interrupt
	// or an unreachable store in the same way.
	Explain func(context.Context, error) error
}

// Inspector opens the store of the local node's cluster, reads the records, and calls inspect. Each
// call loads the configuration again, because a bundle may have replaced the credentials.
type Inspector func(ctx context.Context, inspect func(*config.Config, dcs.Store, stored.Cluster) error) error

// Stopwatch reports progress together with the elapsed time.
type Stopwatch struct {
	ui    UI
	begun time.Time
}

// StartStopwatch returns a running Stopwatch.
func StartStopwatch(ui UI) Stopwatch { return Stopwatch{ui, time.Now()} }

// Elapsed returns the time since the start.
func (s Stopwatch) Elapsed() time.Duration { return time.Since(s.begun) }

// Stepf reports a line of progress that starts with the elapsed time.
func (s Stopwatch) Stepf(format string, args ...any) {
	s.ui.Sayf("%6.1fs  %s", s.Elapsed().Seconds(), fmt.Sprintf(format, args...))
}

// WithTimeout is like context.WithTimeout, with a cause that names the limit.
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
}

// StopReason returns the reason why ctx is done: its cause, or "interrupted" if it was canceled.
func StopReason(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return errors.New("interrupted")
}

// Getenv returns the value of a variable in a list like that of os.Environ, or "" if it is not set.
func Getenv(env []string, name string) string {
	for _, variable := range env {
		if key, value, _ := strings.Cut(variable, "="); key == name {
			return value
		}
	}
	return ""
}

// List joins names for a message. It returns "none" for an empty list.
func List(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}
