package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/procfs"
)

// Machine simulates a host by a directory. A process belongs to the machine if its working
// directory is inside Dir or its command line contains a path inside Dir, regardless of its parent.
// This allows injecting the same faults into any HA agent.
type Machine struct {
	Dir  string
	Data string // PostgreSQL data directory
}

// Kill kills all processes as a power failure would. It suspends them first so that none can react,
// and returns when all have exited.
func (m Machine) Kill(ctx context.Context) error {
	if err := m.Freeze(); err != nil {
		return err
	}
	for left := processesIn(m.Dir); len(left) > 0; left = processesIn(m.Dir) {
		if err := killAndWait(ctx, left); err != nil {
			return fmt.Errorf("kill everything in %s: %w", m.Dir, err)
		}
	}
	return nil
}

// Freeze suspends all processes. Their connections stay open.
func (m Machine) Freeze() error {
	if err := freezeAll(func() []proc { return processesIn(m.Dir) }); err != nil {
		return fmt.Errorf("freeze everything in %s: %w", m.Dir, err)
	}
	return nil
}

// Thaw resumes the processes after Freeze.
func (m Machine) Thaw() error { return signalAll(processesIn(m.Dir), syscall.SIGCONT) }

// KillPostmaster kills only the postmaster with SIGKILL.
func (m Machine) KillPostmaster() error { return m.SignalPostmaster(syscall.SIGKILL) }

// SignalPostmaster sends a signal to the postmaster only.
func (m Machine) SignalPostmaster(sig syscall.Signal) error {
	server := serverProcesses(m.Data)
	if len(server) == 0 {
		return fmt.Errorf("no postmaster is running in %s", m.Data)
	}
	return signalAll(server[:1], sig)
}

// FreezeServer suspends all PostgreSQL processes, but not the agent. Thaw resumes them.
func (m Machine) FreezeServer() error {
	return freezeAll(func() []proc { return serverProcesses(m.Data) })
}

// KillAgents kills all processes except PostgreSQL with SIGKILL and waits until they have exited.
func (m Machine) KillAgents(ctx context.Context) error {
	agents := m.agents()
	if len(agents) == 0 {
		return fmt.Errorf("no agent is running in %s", m.Dir)
	}
	return errors.Join(signalAll(agents, syscall.SIGSTOP), killAndWait(ctx, agents))
}

// agents returns the processes that do not belong to PostgreSQL.
func (m Machine) agents() []proc {
	all := processesIn(m.Dir) // list these first, or a backend started in between would count as an agent
	servers := make(map[int]bool)
	for _, p := range serverProcesses(m.Data) {
		servers[p.pid] = true
	}
	return slices.DeleteFunc(all, func(p proc) bool { return servers[p.pid] })
}

// Usage is the resource usage of a set of processes.
type Usage struct {
	Processes int
	PSS       int64         // proportional set size in bytes
	PeakRSS   int64         // sum of each process's largest resident set size, in bytes
	CPU       time.Duration // cumulative, including exited children; 10 ms resolution
}

// AgentUsage returns the resource usage of all processes except PostgreSQL.
func (m Machine) AgentUsage() (Usage, error) { return usage(m.agents()) }

// Usage returns the resource usage of all processes.
func (m Machine) Usage() (Usage, error) { return usage(processesIn(m.Dir)) }

// Footprint is what one process holds of the resources that can leak.
type Footprint struct {
	Arguments   []string
	Memory      int64 // anonymous memory in bytes, which excludes the pages of the executable
	Descriptors int
}

// Footprints returns the footprint of each process except PostgreSQL. It skips those that exit meanwhile.
func (m Machine) Footprints() []Footprint {
	var all []Footprint
	for _, p := range m.agents() {
		status, statusErr := os.ReadFile(procfs.Path(p.pid, "status"))
		memory, memoryErr := kilobytes(string(status), "RssAnon:")
		descriptors, descriptorsErr := os.ReadDir(procfs.Path(p.pid, "fd"))
		if errors.Join(statusErr, memoryErr, descriptorsErr) == nil {
			all = append(all, Footprint{Arguments: procfs.Arguments(p.pid), Memory: memory, Descriptors: len(descriptors)})
		}
	}
	return all
}

func usage(procs []proc) (Usage, error) {
	var sum Usage
	for _, p := range procs {
		used, err := p.usage()
		// Agents start short-lived programs, whose CPU time is added to the parent when they exit.
		// An exiting process can have released its memory without being a zombie yet.
		if errors.Is(err, syscall.ESRCH) || err != nil && !p.alive() {
			continue
		}
		if err != nil {
			return sum, fmt.Errorf("read resource usage of process %d: %w", p.pid, err)
		}
		sum.Processes++
		sum.PSS += used.PSS
		sum.PeakRSS += used.PeakRSS
		sum.CPU += used.CPU
	}
	return sum, nil
}

// usage reads the memory and the CPU time of a process.
func (p proc) usage() (used Usage, err error) {
	rollup, err := os.ReadFile(procfs.Path(p.pid, "smaps_rollup"))
	if err != nil {
		return used, err
	}
	if used.PSS, err = kilobytes(string(rollup), "Pss:"); err != nil {
		return used, err
	}
	status, err := os.ReadFile(procfs.Path(p.pid, "status"))
	if err != nil {
		return used, err
	}
	used.PeakRSS, _ = kilobytes(string(status), "VmHWM:") // missing once an exiting process has released its memory
	stat, err := procfs.Read(p.pid)
	used.CPU = stat.CPU
	return used, err
}

// kilobytes parses a line such as "Pss:  123 kB" and returns the value in bytes.
func kilobytes(text, key string) (int64, error) {
	_, rest, found := strings.Cut(text, "\n"+key)
	fields := strings.Fields(rest)
	if !found || len(fields) == 0 {
		return 0, fmt.Errorf("no %s", key)
	}
	n, err := strconv.ParseInt(fields[0], 10, 64)
	return n << 10, err
}
