// Package reaper adopts and reaps orphans, that is, processes that outlive their parent, such as
// the backends of a killed postmaster.
//
// A process that starts a Reaper becomes a subreaper. Orphans become its children instead of
// children of PID 1, and are reaped within milliseconds of exiting. This matters for two reasons:
// in a container, PID 1 may reap late or never, and code that waits for all processes of the old
// server to exit should not depend on PID 1.
//
// The reaper never consumes the exit status of a child started through os or os/exec. The Go
// runtime holds a pidfd for each such child from its creation until Wait returns, and the reaper
// skips every child for which this process holds a pidfd. No registration is needed, so libraries
// can start processes without knowing about the reaper. If the kernel does not support pidfds
// (before Linux 5.4), Start fails and PID 1 adopts orphans as usual.
package reaper

import "errors"

// ErrUnsupported indicates that this system does not support the reaper. PID 1 then adopts orphans.
var ErrUnsupported = errors.New("reaping orphaned processes is not supported on this system")

// Config configures a Reaper. The zero value is usable.
type Config struct {
	// Reaped, if set, is called from the reaper's goroutine after each orphan is reaped. It must
	// not block.
	Reaped func(pid int)
}
