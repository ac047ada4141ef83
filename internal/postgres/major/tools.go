package major

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/timectx"
)

// pg_upgrade starts its servers with pg_ctl, in sessions of their own, so they survive when it is
// killed. Their PID files do not identify a server that is still starting. Every tool therefore
// inherits a lock on the new data directory, and so do all of its descendants. The lock is free
// exactly when all of them have exited, even if the process that started them was killed.

// execute runs a tool that may start servers. The caller must call stopTools afterward.
func (u *Upgrade) execute(ctx context.Context, tool process.Tool) (string, error) {
	lock, err := lockDir(u.cfg.NewDir)
	if err != nil {
		return "", fmt.Errorf("could not lock %s: %w", u.cfg.NewDir, err)
	}
	defer lock.Close() //nolint:errcheck // read only
	return process.Programs{User: u.user, Lock: lock}.Execute(ctx, tool)
}

// lockDir locks a directory until the result and all of its inherited copies are closed. It fails
// with syscall.EWOULDBLOCK if the directory is already locked.
func lockDir(path string) (*os.File, error) {
	dir, err := os.Open(path) //nolint:gosec // a configured directory
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// stopTimeout limits a fast shutdown, which includes a checkpoint.
const stopTimeout = 10 * time.Minute

// stopTools stops the processes that hold the lock of a new data directory, and waits until they
// have exited. It does so even if ctx is canceled.
func stopTools(ctx context.Context, newDir string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	for {
		switch lock, err := lockDir(newDir); {
		case err == nil:
			return lock.Close()
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case !errors.Is(err, syscall.EWOULDBLOCK):
			return fmt.Errorf("could not lock %s: %w", newDir, err)
		}
		interruptHolders(newDir)
		if timectx.Pause(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("could not stop the processes that use %s within %s", newDir, stopTimeout)
		}
	}
}

// interruptHolders sends SIGINT to the processes that have inherited the lock of a directory. The
// signal terminates a tool, and makes a server shut down cleanly, which keeps its unlogged tables.
func interruptHolders(dir string) {
	locked, err := os.Stat(dir)
	if err != nil {
		return // the next attempt to lock the directory reports the error
	}
	for _, p := range procfs.All() {
		inherited, err := os.Stat(procfs.Path(p.PID, "fd/3")) // see process.Programs.Execute
		if err != nil || !os.SameFile(inherited, locked) || p.PID == os.Getpid() {
			continue
		}
		// SIGINT has other meanings for the children of a postmaster, which stops them itself.
		if parent, err := procfs.Read(p.Parent); err == nil && parent.Name == p.Name && strings.Contains(p.Name, "postgres") {
			continue
		}
		_ = syscall.Kill(p.PID, syscall.SIGINT) // the process may have exited
	}
}

// Clean stops the tools and servers that a killed upgrade with the given Config.NewDir has left
// running, and deletes the files of a killed rehearsal. It does not delete newDir. It must not be
// called during Check or Run, but leaves a running rehearsal alone.
func Clean(ctx context.Context, newDir string) error {
	if err := stopTools(ctx, newDir); err != nil {
		return err
	}
	dir := rehearsalDir(newDir)
	switch owner, err := lockDir(dir); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.EWOULDBLOCK):
		return nil
	case err != nil:
		return fmt.Errorf("could not lock %s: %w", dir, err)
	default:
		return errors.Join(removeRehearsal(ctx, dir), owner.Close())
	}
}
