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

	DataDir   string // an absolute path
	Port      int
	SocketDir string // the first one, or "" if the server has no socket yet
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
	return ParsePidFile(text), nil
}

// These are the lines of postmaster.pid, as in PostgreSQL's pidfile.h.
const (
	pidLine = iota
	dataDirLine
	_ // the start time
	portLine
	socketDirLine
	_ // the first listen address
	memoryLine
	statusLine
	pidFileLines
)

// ParsePidFile parses the content of postmaster.pid, or of the lock file of a socket, which has the
// same first lines. A starting server adds the lines one by one, so any field may be zero.
func ParsePidFile(text string) PidFile {
	var lines [pidFileLines]string
	copy(lines[:], strings.Split(text, "\n"))
	pid, err := strconv.Atoi(strings.TrimSpace(lines[pidLine]))
	if err != nil {
		return PidFile{}
	}
	port, _ := strconv.Atoi(strings.TrimSpace(lines[portLine])) // zero if the line is missing
	file := PidFile{
		PID:       max(pid, 0),
		single:    max(-pid, 0), // a single-user backend negates its PID
		Status:    strings.TrimSpace(lines[statusLine]),
		DataDir:   lines[dataDirLine],
		Port:      port,
		SocketDir: lines[socketDirLine],
	}
	var key uint64 // PostgreSQL prints a negative key as an unsigned number
	if n, _ := fmt.Sscan(lines[memoryLine], &key, &file.Memory.ID); n == 2 {
		file.Memory.Key = int32(key) // the kernel's representation
	}
	return file
}

// LockFile is the name of the data directory's lock file.
const LockFile = "postmaster.pid"
