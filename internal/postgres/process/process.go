package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/timectx"
)

// Handle refers to a process that is not a child of this process. On Linux 5.10 and later it uses a
// pidfd, which is immune to PID reuse and signals when the process exits. Elsewhere it uses the PID
// and polls.
type Handle struct {
	pid  int
	file *os.File // the pidfd; nil if unsupported
}

// Running returns the PID of the PostgreSQL server that is running on a data directory, or zero if
// there is none. After an error, a server may or may not be running.
func Running(dataDir string) (pid int, err error) {
	file, err := datadir.ReadPidFile(dataDir)
	if err != nil || file.PID == 0 {
		return 0, err
	}
	if is, err := IsServer(file.PID, dataDir); err != nil || !is {
		return 0, err
	}
	return file.PID, nil
}

// Open returns a handle for a live process of the server on dataDir. It returns os.ErrProcessDone
// if no such process has that PID. After any other error, the process may or may not exist.
func Open(pid int, dataDir string) (*Handle, error) {
	file, err := openPidfd(pid)
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	h := &Handle{pid: pid, file: file}
	// Check the process after opening the pidfd. If the opened process is still alive, the check
	// then applies to it rather than to another process that reused the PID.
	is, err := IsServer(pid, dataDir)
	if err == nil && !is {
		err = fmt.Errorf("process %d: %w", pid, os.ErrProcessDone)
	}
	if err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}

// Signal sends a signal to the process. It returns nil if the process has already exited.
func (h *Handle) Signal(s syscall.Signal) error {
	var err error
	if h.file != nil {
		err = signalPidfd(h.file, s)
	} else {
		err = syscall.Kill(h.pid, s)
	}
	if err == nil || errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return fmt.Errorf("could not send %v to process %d: %w", s, h.pid, err)
}

// Wait blocks until the process has exited, even if its parent has not reaped it yet, or until ctx
// is done. It may be called only once per handle.
func (h *Handle) Wait(ctx context.Context, clk clock.Clock, poll time.Duration, dataDir string) error {
	if h.file != nil {
		if err := awaitPidfd(ctx, h.file); err == nil || ctx.Err() != nil {
			return err
		}
	}
	for {
		if is, err := IsServer(h.pid, dataDir); err == nil && !is {
			return nil
		}
		if err := timectx.Sleep(ctx, clk, poll); err != nil {
			return err
		}
	}
}

func (h *Handle) Close() {
	if h.file != nil {
		_ = h.file.Close() // nothing was written
	}
}
