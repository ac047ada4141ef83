package hatest

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// SelfCheck implements pg.Controller. During the incident "fail NODE overload", it fails as it does on
// a server that has more runnable processes than CPUs. The server keeps serving its clients.
func (c *controller) SelfCheck(ctx context.Context) error {
	if err := c.Controller.SelfCheck(ctx); err != nil {
		return err
	}
	if err := c.host.failure("overload"); err != nil {
		return fmt.Errorf("%w: %w", pg.ErrOverloaded, err)
	}
	return nil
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
