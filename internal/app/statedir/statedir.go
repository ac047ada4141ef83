// Package statedir names the files of a node's state directory that several packages use, and
// reports what they indicate about the node's agent.
package statedir

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
)

const (
	// StateFile holds what the node remembers across restarts; see package localstate.
	StateFile = "state.json"
	// LockFile is locked by the node's PostgreSQL controller, and contains its process ID.
	LockFile = "lock"
)

// These files coordinate the agent with pghad init --existing.
const (
	// HoldFile exists while another service runs the server. The agent then runs only its store member.
	HoldFile = "handover-pending"
	// ReleaseFile replaces HoldFile when that server has stopped. The agent removes it once it has
	// taken over the server's configuration files.
	ReleaseFile = "handover-released"
)

// HasState reports whether a node has already run with this state directory.
func HasState(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.Postgres.StateDir, StateFile))
	return err == nil
}

// AgentRunning reports whether a live process holds the lock of the node's PostgreSQL controller.
func AgentRunning(cfg *config.Config) bool {
	path := filepath.Join(cfg.Postgres.StateDir, LockFile)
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
