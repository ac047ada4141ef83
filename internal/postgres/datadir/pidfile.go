package datadir

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
)

// PidFile is the parsed content of postmaster.pid.
type PidFile struct {
	PID    int    // the postmaster's PID; zero in single-user mode
	single int    // the PID of a single-user backend; otherwise zero
	Status string // "starting", "stopping", "ready", "standby"
	Memory SharedMemory
}

// Server returns the PID of the postmaster or single-user backend, or zero if there is none.
func (f PidFile) Server() int { return max(f.PID, f.single) }

func (f PidFile) Kind() string {
	if f.single != 0 {
		return "PostgreSQL in single-user mode"
	}
	return "a PostgreSQL server"
}

// SharedMemory identifies the System V shared memory segment that PostgreSQL uses to detect
// leftover processes of a previous server.
type SharedMemory struct {
	Key int32
	ID  int
}

// ReadPidFile reads the postmaster.pid of a data directory. It returns the zero value if the file
// is missing or has not been written yet.
func ReadPidFile(dataDir string) (PidFile, error) {
	text, err := host.ReadIfExists(filepath.Join(dataDir, LockFile))
	if err != nil {
		return PidFile{}, err
	}
	lines := strings.Split(text, "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(lines[0]))
	if err != nil {
		return PidFile{}, nil //nolint:nilerr // the file is still being written
	}
	file := PidFile{PID: max(pid, 0), single: max(-pid, 0)}
	if len(lines) > 6 {
		var key uint64 // PostgreSQL prints a negative key as an unsigned number
		if n, _ := fmt.Sscan(lines[6], &key, &file.Memory.ID); n == 2 {
			file.Memory.Key = int32(key) // the kernel's representation
		}
	}
	if len(lines) > 7 {
		file.Status = strings.TrimSpace(lines[7])
	}
	return file, nil
}

// LockFile is the name of the data directory's lock file.
const LockFile = "postmaster.pid"
