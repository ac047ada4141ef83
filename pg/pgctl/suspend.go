package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Suspend implements pg.Controller by sending SIGSTOP to every process of the server. A process that
// is blocked in the kernel stops before it returns to user code.
func (c *Controller) Suspend(context.Context) error {
	if err := c.server.signalAll(syscall.SIGSTOP); err != nil {
		return fmt.Errorf("could not suspend PostgreSQL: %w", err)
	}
	return nil
}

// Resume implements pg.Controller.
func (c *Controller) Resume(ctx context.Context) error {
	err := context.Cause(ctx)
	if err == nil {
		err = c.server.signalAll(syscall.SIGCONT)
	}
	if err != nil {
		return fmt.Errorf("could not resume PostgreSQL: %w", err)
	}
	return nil
}

// signalAll signals every process of the server. It signals the postmaster first, so that after
// SIGSTOP the postmaster cannot fork a backend that the process listing would miss.
func (p *server) signalAll(signal syscall.Signal) error {
	gone := func(err error) bool { return errors.Is(err, syscall.ESRCH) || errors.Is(err, os.ErrProcessDone) }
	if server := p.running(); server != nil {
		if err := syscall.Kill(server.pid, signal); err != nil && !gone(err) {
			return fmt.Errorf("could not signal the postmaster: %w", err)
		}
	}
	pids, unseen, err := p.remains()
	for _, pid := range pids {
		if failed := syscall.Kill(pid, signal); failed != nil && !gone(failed) {
			err = cmp.Or(err, fmt.Errorf("could not signal process %d: %w", pid, failed))
		}
	}
	return cmp.Or(err, unseen)
}
