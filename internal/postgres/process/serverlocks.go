package process

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// noProcess is a PID that cannot exist, because Linux never assigns a PID above 4194304.
const noProcess = "4194305"

// ServerLocks manages a server's two lock files: postmaster.pid and the socket lock file.
type ServerLocks struct {
	DataDir string
	Socket  string
	User    host.User
	Logger  *slog.Logger
	Pause   func(context.Context) error // waits for a newly created lock file to be written
}

// Release clears stale lock files that would prevent the server from starting. After a power
// failure, a lock file may be empty or truncated, or may name a PID that an unrelated process now
// has. PostgreSQL refuses to start with an empty lock file, and assumes that any process with the
// recorded PID is another postmaster.
//
// The caller must ensure that no visible server process remains on this data directory. An
// invisible server, such as one in another container, is detected in two ways. Release checks its
// socket, and PostgreSQL checks its shared memory at every start, using the data directory and the
// contents of postmaster.pid. To preserve that check, a readable postmaster.pid is kept, and only
// its PID is replaced with noProcess.
func (l ServerLocks) Release(ctx context.Context) error {
	ours, err := l.read(filepath.Join(l.DataDir, datadir.LockFile))
	if err != nil {
		return err
	}
	socket, err := l.read(l.Socket + ".lock")
	if err != nil {
		return err
	}
	if socket.pidText == "" && socket.exists { // PostgreSQL creates the file before writing it
		if err := l.Pause(ctx); err != nil {
			return err
		}
		if socket, err = l.read(socket.path); err != nil {
			return err
		}
	}
	if !ours.stale && !socket.stale {
		return nil
	}
	if err := l.checkNoListener(ctx); err != nil {
		return err
	}
	if ours.stale {
		if err := l.releaseData(ours); err != nil {
			return err
		}
	}
	if !socket.stale {
		return nil
	}
	l.Logger.Warn("removing stale socket lock file", "path", socket.path, "pid", socket.pidText)
	return l.User.RemoveDurably(socket.path)
}

func (l ServerLocks) releaseData(lock lockFile) error {
	if lock.pidText == "" {
		l.Logger.Warn("removing corrupt postmaster.pid", "path", lock.path)
		return l.User.RemoveDurably(lock.path)
	}
	l.Logger.Warn("clearing stale PID in postmaster.pid: the process is not a PostgreSQL server on this data directory", "pid", lock.pidText)
	return l.User.WriteFile(lock.path, []byte(noProcess+"\n"+lock.rest))
}

// lockFile is a PostgreSQL lock file for a data directory or a socket.
type lockFile struct {
	path    string
	exists  bool
	pidText string // the recorded PID; "" if missing or invalid
	rest    string // the contents after the first line
	// stale is true if the file would prevent PostgreSQL from starting although the recorded
	// process is not a server on the recorded data directory.
	stale bool
}

// read reads a lock file and determines whether it is stale. After an error, the file's server may
// still be running.
func (l ServerLocks) read(path string) (lockFile, error) {
	lock := lockFile{path: path}
	var err error
	if lock.exists, err = host.Exists(path); err != nil || !lock.exists {
		return lock, err
	}
	text, err := host.ReadIfExists(path)
	if err != nil {
		return lock, fmt.Errorf("could not read lock file: %w", err)
	}
	first, rest, _ := strings.Cut(text, "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(first))
	pid = max(pid, -pid) // the PID is negative in single-user mode
	if err != nil || pid == 0 {
		lock.stale = true
		return lock, nil //nolint:nilerr // a corrupt file is stale
	}
	lock.pidText = strings.TrimSpace(first)
	lock.rest = rest
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return lock, nil // PostgreSQL detects a dead process itself
	}
	data, _, _ := strings.Cut(rest, "\n")
	data = strings.TrimSpace(data)
	if filepath.Base(path) == datadir.LockFile || !filepath.IsAbs(data) {
		data = l.DataDir
	}
	is, err := IsServer(pid, data)
	lock.stale = err == nil && !is
	if data != l.DataDir {
		return lock, nil // leave a file that could not be checked to PostgreSQL
	}
	return lock, err
}

// checkNoListener returns an error if a server is listening on the socket. Such a server is not
// visible to this process and may be using the data directory, so the locks must not be released.
func (l ServerLocks) checkNoListener(ctx context.Context) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", l.Socket) // does not block
	switch {
	case err == nil:
		_ = conn.Close() // nothing was sent
		err = errors.New("a server that may be using this data directory is listening on the socket")
	case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ECONNREFUSED):
		return nil
	}
	return &pg.FaultError{Kind: pg.ErrDataInUse, Path: l.Socket, Err: err, Remedy: "stop that server (it may be in another container), or set Config.Port to a different port"}
}
