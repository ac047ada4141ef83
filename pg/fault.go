package pg

import (
	"errors"
	"strings"
)

// These errors classify problems with a server's environment; test for them with errors.Is. They
// are returned wrapped in a *FaultError, which adds the location and a remedy. An operation that
// returns one of them has not destroyed any data.
var (
	// ErrBinaries indicates that the PostgreSQL binaries are missing or cannot be run.
	ErrBinaries = errors.New("PostgreSQL binaries are not usable")
	// ErrPermission indicates that a file or directory is not owned by the server's user, or cannot
	// be read or written.
	ErrPermission = errors.New("insufficient permissions")
	// ErrDiskFull indicates that the file system has no free space.
	ErrDiskFull = errors.New("disk full")
	// ErrNotEmpty indicates that a target directory is not empty.
	ErrNotEmpty = errors.New("directory is not empty")
	// ErrNotData indicates that a directory is not empty and is not a PostgreSQL data directory.
	ErrNotData = errors.New("not a data directory")
	// ErrForeign indicates that the data belongs to a different cluster.
	ErrForeign = errors.New("data belongs to a different cluster")
	// ErrPortInUse indicates that another process is listening on the server's address.
	ErrPortInUse = errors.New("address in use")
	// ErrPassword indicates that a server rejected the password.
	ErrPassword = errors.New("password rejected")
	// ErrRefused indicates that a server's pg_hba.conf rejected the connection.
	ErrRefused = errors.New("connection rejected")
	// ErrUnreachable indicates that no server is listening at an address, or that the address
	// cannot be reached.
	ErrUnreachable = errors.New("server is unreachable")
	// ErrCorrupt indicates that the server cannot start because its data is corrupt.
	ErrCorrupt = errors.New("data is corrupt")
	// ErrDiverged indicates that the server has WAL that is not part of the timeline it must
	// follow, so it cannot start without a rewind or re-clone.
	ErrDiverged = errors.New("data has diverged")
	// ErrNoHistory indicates that a timeline history file is missing.
	ErrNoHistory = errors.New("timeline history file is missing")
	// ErrTooManyAttempts indicates that rewinds or clones have failed so often that further
	// attempts are suspended.
	ErrTooManyAttempts = errors.New("too many failed attempts")
	// ErrParameter indicates that the server does not recognize a setting or rejects its value.
	ErrParameter = errors.New("invalid setting")
	// ErrDataInUse indicates that another server is running on the data directory.
	ErrDataInUse = errors.New("data directory is in use by another server")
	// ErrResources indicates that the operating system could not provide memory, processes or file
	// descriptors.
	ErrResources = errors.New("insufficient system resources")
	// ErrNotStarted indicates that the server exited during startup for an unknown reason. It does
	// not imply that the data is corrupt.
	ErrNotStarted = errors.New("PostgreSQL failed to start")
	// ErrRestoreCommand indicates that restore_command could not provide WAL that recovery
	// requires.
	ErrRestoreCommand = errors.New("restore_command could not provide WAL required for recovery")
	// ErrWALRemoved indicates that the upstream server no longer has the WAL that a standby needs
	// next.
	ErrWALRemoved = errors.New("required WAL has already been removed")
	// ErrReplicationRole indicates that other servers cannot connect with the replication role.
	ErrReplicationRole = errors.New("other servers cannot connect with the replication role")
)

// FaultError describes a problem with a server's environment that an operator must fix. It includes
// the kind of problem, its location and a remedy.
type FaultError struct {
	Kind    error  // one of the errors above, or ErrUnsupported
	Path    string // the affected file or directory, if any
	Address string // the affected host and port, if any
	Remedy  string // how to fix the problem, in the imperative
	Err     error  // the underlying error, if any
}

// Error returns the location, kind, underlying error and remedy, separated by colons.
func (e *FaultError) Error() string {
	cause := ""
	if e.Err != nil {
		cause = e.Err.Error()
	}
	var parts []string
	for _, location := range []string{e.Path, e.Address} {
		if location != "" && !strings.Contains(cause, location) {
			parts = append(parts, location)
		}
	}
	parts = append(parts, e.Kind.Error())
	if cause != "" {
		parts = append(parts, cause)
	}
	if e.Remedy != "" {
		parts = append(parts, e.Remedy)
	}
	return strings.Join(parts, ": ")
}

// Unwrap returns the kind and the underlying error, so that errors.Is matches both.
func (e *FaultError) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Err}
}
