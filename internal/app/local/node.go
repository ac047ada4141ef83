package local

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
)

// HasState reports whether a node has already run with this state directory.
func HasState(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.Postgres.StateDir, "state.json"))
	return err == nil
}

// AgentRunning reports whether a live process holds the lock of the node's PostgreSQL controller.
func AgentRunning(cfg *config.Config) bool {
	path := filepath.Join(cfg.Postgres.StateDir, "lock")
	file, err := os.Open(path) //nolint:gosec // a file in the state directory
	if err != nil {
		return false
	}
	defer file.Close() //nolint:errcheck // read only; also releases the lock
	if syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil {
		return false
	}
	// The lock may be held only by the children of a killed command, so check whether the process
	// in the lock file still exists. The next controller kills such children.
	text, _ := os.ReadFile(path) //nolint:gosec // as above
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	return err != nil || !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// Place returns the host name and state directory, which identify this agent.
func Place(cfg *config.Config) string { return HostName() + ":" + cfg.Postgres.StateDir }

// HostName returns the name of this host.
func HostName() string {
	machine, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return machine
}

// LowSpacePercent is the share of a file system that should stay free; see LowSpace.
const LowSpacePercent = 10

// LowSpace returns the free space below which a file system of the given size is nearly full.
func LowSpace(size uint64) uint64 {
	const ample = 20 << 30
	return min(size/100*LowSpacePercent, ample)
}
