package pgctl

import (
	"context"
	"errors"

	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
)

// cloneBeside clones another server alongside the existing data, and retains the old data until the
// caller decides which of the two to keep.
func (c *copier) cloneBeside(ctx context.Context, source pg.Upstream) (minRecovery pg.Position, err error) {
	if err := c.swap.MustKeepNothing(); err != nil {
		return minRecovery, err
	}
	server, err := c.server.adopt()
	if err != nil {
		return minRecovery, err
	}
	if server != nil {
		err = c.launcher.requireStandby(ctx)
	} else {
		err = c.server.requireUnused(ctx, "stop it first")
	}
	if err != nil {
		return minRecovery, err
	}
	// If a server is running, the data directory is in place, so Repair only has to remove the
	// temporary directories of an earlier clone.
	if err := c.swap.Repair(); err != nil {
		return minRecovery, err
	}
	if err := c.data.checkNotInterrupted(); err != nil {
		return minRecovery, err
	}
	plan, err := c.plan(ctx, source)
	if err != nil {
		return minRecovery, err
	}
	if err := c.checkSpace(ctx, plan); err != nil {
		return minRecovery, err
	}
	return c.replace(ctx, plan, func(journal swap.Journal) error {
		if !journal.HadData {
			return errors.New("there is no existing data to retain; use a regular clone")
		}
		if err := c.stopForCopy(ctx); err != nil {
			return err
		}
		return c.putInPlace(ctx, plan, journal, swap.Keeping)
	})
}

// stopForCopy stops the standby whose data is about to be replaced.
func (c *copier) stopForCopy(ctx context.Context) error {
	server, err := c.server.adopt()
	if err != nil {
		return err
	}
	if server == nil {
		return c.server.drain(ctx)
	}
	return c.server.stopWithin(ctx, c.cfg.timeouts.Reload)
}

func (c *copier) takeBack(ctx context.Context) error {
	journal, found, err := c.swap.JournalFile().Read()
	if err != nil || !found {
		return err
	}
	if journal.Phase != swap.Keeping {
		return c.swap.Repair()
	}
	server, err := c.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		if err := c.server.stop(ctx, pg.StopImmediate); err != nil {
			return err
		}
	}
	if err := c.server.drain(ctx); err != nil {
		return err
	}
	journal.Phase = swap.Placing
	if err := c.swap.JournalFile().Write(journal); err != nil {
		return err
	}
	if err := c.swap.Repair(); err != nil {
		return err
	}
	return c.swap.DropOwnFiles()
}

func (c *copier) giveUp() error {
	journal, found, err := c.swap.JournalFile().Read()
	if err == nil && found && journal.Phase == swap.Keeping {
		journal.Phase = swap.Removing
		err = c.swap.JournalFile().Write(journal)
	}
	if err == nil && found && journal.Phase == swap.Removing {
		err = c.swap.Finish()
	}
	return err
}
