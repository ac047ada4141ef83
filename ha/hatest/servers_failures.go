package hatest

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/pghad/pghad/pg"
)

// SelfCheck implements pg.Controller. During the incident "fail NODE overload", it fails as it does on
// a server that has more runnable processes than CPUs. The server keeps serving its clients.
// During "fail NODE data-disk", it gets an I/O error.
func (c *controller) SelfCheck(ctx context.Context) error {
	if err := c.Controller.SelfCheck(ctx); err != nil {
		return err
	}
	if err := c.host.failure("overload"); err != nil {
		return fmt.Errorf("%w: %w", pg.ErrOverloaded, err)
	}
	if err := c.host.failure("data-disk"); err != nil {
		return fmt.Errorf("%w: %w", err, syscall.EIO)
	}
	return nil
}

// CheckProgress implements pg.Controller. It reports a hung disk in addition to what the model finds.
func (c *controller) CheckProgress(ctx context.Context) error {
	hangs := func() bool { return c.host.diskHangs.Load() > 0 }
	if err := c.Controller.CheckProgress(ctx); err != nil || !hangs() {
		return err
	}
	<-ctx.Done()
	if !hangs() {
		return nil
	}
	return errors.New("the disk completes no writes")
}

// RecoveryEnd implements pg.Controller. During the incident "fail NODE read-wal", it fails as
// it does when a WAL file is unreadable.
func (c *controller) RecoveryEnd(ctx context.Context) (pg.Position, error) {
	end, err := c.Controller.RecoveryEnd(ctx)
	if err != nil {
		return end, err
	}
	if err := c.host.failure("read-wal"); err != nil {
		return pg.Position{}, err
	}
	return end, nil
}
