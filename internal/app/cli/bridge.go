package cli

import (
	"github.com/pghad/pghad/internal/app/task"
)

// client.go does not use package task directly yet.

// ExitRefused is task.ExitRefused.
const ExitRefused = task.ExitRefused

type usageError struct{ err error }

func (e *usageError) Error() string { return e.Unwrap().Error() }
func (e *usageError) Unwrap() error { return task.Usage(e.err) }

type outcomeError struct {
	code int
	err  error
}

func (e *outcomeError) Error() string { return e.err.Error() }
func (e *outcomeError) Unwrap() error { return task.Exit(e.code, e.err) }

var stopReason = task.StopReason
