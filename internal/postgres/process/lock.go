package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
)

// Lock acquires the controller's file lock, which is held until this process and the tools that it
// runs have exited. If a controller is killed, its tools die with it, but their children may not.
// For example, pg_basebackup's WAL receiver keeps waiting for its server. Lock kills such orphans.
func Lock(path string, cfg Config) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return nil, host.FileFault(path, err)
	}
	deadline := cfg.Clock.Now().Add(cfg.KillAfter)
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			// If the PID cannot be written because the disk is full, killOrphans treats no process
			// as an orphan.
			_, _ = fmt.Fprintf(io.NewOffsetWriter(f, 0), "%10d\n", os.Getpid())
			return f, nil
		}
		if err := killOrphans(path, cfg.User.UID); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		if !cfg.Clock.Now().Before(deadline) {
			return nil, errors.Join(errors.New("in use by another controller; give each server its own directory, or stop the other controller"), f.Close())
		}
		if err := timectx.Sleep(context.Background(), cfg.Clock, cfg.Poll); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
}

// Unlock releases the lock and closes the file. The explicit unlock is needed because a child that
// has been forked but has not called exec yet still has the file open.
func Unlock(f *os.File) error {
	return errors.Join(syscall.Flock(int(f.Fd()), syscall.LOCK_UN), f.Close())
}

// ErrClosed is returned by the operations of a closed controller.
var ErrClosed = errors.New("controller is closed")
