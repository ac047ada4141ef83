// Package priority keeps PostgreSQL and other programs from competing with pghad for the CPU. The
// agent, the guard and the store member need little CPU time, but a lease expires if they get it late.
//
// Only a privileged process can raise a priority, as the systemd unit does for the agent. The guard
// and the store member inherit it. This package lowers the priority of the agent's other children,
// which needs no privileges. It does nothing where the system refuses that, or is not Linux.
//
// The package also lets pghad's own processes use less precise timers, which saves CPU time at rest.
package priority

import (
	"os"
	"runtime"
	"sync"
	"syscall"

	"github.com/pghad/pghad/internal/procfs"
)

// serverOffset gives each of pghad's threads three times the CPU share of a backend. A larger offset
// would let unrelated programs at the default priority starve PostgreSQL.
const serverOffset = 5

// Lower gives a server that has just been started a lower priority than this process has, and at
// most the default priority.
func Lower(pid int) {
	if own, ok := niceOf(0); ok {
		renice(pid, max(0, own+serverOffset))
	}
}

// Reset takes a raised priority, and the protection from the OOM killer, away from a program that has
// just been started.
func Reset(pid int) {
	if own, ok := niceOf(0); ok && own < 0 {
		renice(pid, 0)
	}
	if score := os.Getenv("PG_OOM_ADJUST_VALUE"); score != "" {
		_ = os.WriteFile(procfs.Path(pid, "oom_score_adj"), []byte(score), 0)
	}
}

// niceOf returns the nice value of a thread, or of the calling thread for zero.
func niceOf(thread int) (nice int, ok bool) {
	const bias = 20 // Linux returns 20 minus the nice value
	value, err := syscall.Getpriority(syscall.PRIO_PROCESS, thread)
	return bias - value, err == nil && runtime.GOOS == "linux"
}

// renice sets the nice value of a process and of the descendants that it already has. The value is
// per thread, and setting it for a process group reaches every thread.
func renice(pid, nice int) {
	// The process table is read only once, because clients may be waiting for the start to finish. It
	// is read after the first change, so that a child is either listed or inherits the new value.
	processes := sync.OnceValue(procfs.All)
	var set func(pid int)
	set = func(pid int) {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, pid, nice) // the process may have exited
		_ = syscall.Setpriority(syscall.PRIO_PGRP, pid, nice)    // or may not lead a group
		for _, p := range processes() {
			if p.Parent == pid {
				set(p.PID)
			}
		}
	}
	set(pid)
}
