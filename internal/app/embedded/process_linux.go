package embedded

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setTimerSlack lets the kernel delay the timers of this process, and of its future children, by up
// to the given time. It has no effect in a program that uses cgo.
func setTimerSlack(slack time.Duration) {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack), 0) //nolint:gosec,dogsled // the slack is positive, and a failure only costs CPU time
}
