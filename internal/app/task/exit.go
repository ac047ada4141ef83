package task

// Exit codes.
const (
	ExitDone    = 0
	ExitRefused = 1 // the request was refused; nothing was changed
	ExitUsage   = 2 // usage or configuration error; nothing was changed
	ExitFailed  = 3 // the operation failed, or the cluster is unreachable
	ExitUnknown = 4 // the operation may or may not have taken effect
	ExitDiffers = 5 // a dry run has found something to change
)

// Error is an error with an explicit exit code.
type Error struct {
	Code int
	Err  error
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Exit gives err an exit code.
func Exit(code int, err error) error { return &Error{Code: code, Err: err} }

// Refused marks an error after which nothing was changed.
func Refused(err error) error { return Exit(ExitRefused, err) }

// Failed marks an error as a failure, even if its cause is a refusal.
func Failed(err error) error { return Exit(ExitFailed, err) }

// Unknown marks an error after which the operation may or may not have taken effect.
func Unknown(err error) error { return Exit(ExitUnknown, err) }

// UsageError reports an invalid command line.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() + "; see pghad --help" }
func (e *UsageError) Unwrap() error { return e.Err }

// Usage marks an error in the command line.
func Usage(err error) error { return &UsageError{Err: err} }
