package process

import (
	"errors"
	"runtime"
	"sync"

	"github.com/pghad/pghad/internal/procfs"
)

// cpus is the initial value of GOMAXPROCS, which respects a container's CPU limit. The agent lowers
// GOMAXPROCS later.
var cpus = runtime.GOMAXPROCS(0)

// LoadMeter detects CPU overload by sampling the states of a server's processes.
type LoadMeter struct {
	mu      sync.Mutex
	blocked map[int]uint64 // the work of each process that was blocked in the last sample
}

// Overloaded reports whether more of a server's processes are runnable than there are CPUs, and none
// has been suspended or blocked on a disk since the last call.
//
// The state of the process that the caller is waiting for would show nothing. It is usually asleep on
// a lock whose holders have been preempted.
func (m *LoadMeter) Overloaded(postmaster int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.blocked
	runnable := 0
	stuck := false
	m.blocked = map[int]uint64{}
	for _, p := range procfs.All() {
		switch {
		case p.PID != postmaster && p.Parent != postmaster:
		case p.State == 'R':
			runnable++
		case p.State == 'D' || p.State == 'T':
			m.blocked[p.PID] = procfs.Work(p.PID)
			work, again := before[p.PID]
			stuck = stuck || again && work == m.blocked[p.PID]
		}
	}
	return !stuck && runnable > cpus
}

// Hung returns an error if a server is not working at this instant although it has work to do. The
// hasStatement argument is true if the caller is waiting for a statement that takes no locks.
func Hung(postmaster int, hasStatement bool) error {
	busy := false
	visible := false
	for _, p := range procfs.All() {
		if p.PID == postmaster && (p.State == 'T' || p.State == 't') {
			return errors.New("the postmaster has been suspended by another program")
		}
		if p.PID == postmaster || p.Parent == postmaster {
			visible = true
			// A process that waits for the CPU or for a disk is slow at worst.
			busy = busy || p.State == 'R' || p.State == 'D'
		}
	}
	if hasStatement && visible && !busy {
		return errors.New("a statement is waiting, but no process of the server is active")
	}
	return nil
}
