package priority

import (
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// relaxedSlack is small compared with the shortest heartbeat interval, which is etcd's 100 ms. It
// does not accumulate, because etcd counts its election timeout with a ticker.
const relaxedSlack = time.Millisecond

// originalSlack is the timer slack, in nanoseconds, before RelaxTimers. It is zero until then.
var originalSlack atomic.Int64

// RelaxTimers lets the kernel delay the timers of this process by up to a millisecond. After each
// event, the monitor thread of the Go runtime otherwise polls every 20 µs, which is a large part of
// the CPU usage at rest. It has no effect in a program that uses cgo.
func RelaxTimers() {
	original, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return
	}
	_, _, failure := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(relaxedSlack), 0)
	if failure == 0 {
		originalSlack.CompareAndSwap(0, int64(original))
	}
}

// Start starts a program without the effect of RelaxTimers. PostgreSQL needs precise timers for
// short delays, such as commit_delay.
func Start(cmd *exec.Cmd) error {
	original := originalSlack.Load()
	if original == 0 {
		return cmd.Start()
	}
	runtime.LockOSThread() // A child inherits the slack of the thread that starts it.
	defer runtime.UnlockOSThread()
	setThreadSlack(time.Duration(original))
	defer setThreadSlack(relaxedSlack)
	return cmd.Start()
}

func setThreadSlack(slack time.Duration) {
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0) //nolint:gosec // the slack is positive, and the call cannot fail then
}
