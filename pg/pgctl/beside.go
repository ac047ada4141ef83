package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// besideCloner clones another server alongside the existing data, and retains the old data until
// the caller decides which of the two to keep.
type besideCloner struct {
	*base
	server   *server
	launcher *launcher
	data     *data
	swap     *swap.Replacement
	copier   *copier
	rewinder *rewinder

	reflinkErr error // why reflink copies are no longer tried; protected by the operation lock
}

func (c *besideCloner) cloneBeside(ctx context.Context, source pg.Upstream) (floor pg.Position, err error) {
	if err := c.swap.MustKeepNothing(); err != nil {
		return floor, err
	}
	server, err := c.server.adopt()
	if err != nil {
		return floor, err
	}
	if server != nil {
		err = c.launcher.requireStandby(ctx)
	} else {
		err = c.server.requireUnused(ctx, "stop it first")
	}
	if err != nil {
		return floor, err
	}
	// If a server is running, the data directory is in place, so Repair only has to remove the
	// temporary directories of an earlier clone.
	if err := c.swap.Repair(); err != nil {
		return floor, err
	}
	if err := c.data.checkNotInterrupted(); err != nil {
		return floor, err
	}
	plan, err := c.copier.plan(ctx, source)
	if err != nil {
		return floor, err
	}
	fill := c.rewindShared
	if err := c.canShare(plan); err != nil {
		c.log.Info("copying all data from the source", "reason", err.Error())
		if err := c.copier.checkSpace(ctx, plan); err != nil {
			return floor, err
		}
		fill = c.copier.copyBase
	}
	return c.copier.replace(ctx, plan, fill, func(journal swap.Journal) error {
		if !journal.HadData {
			return errors.New("there is no existing data to retain; use a regular clone")
		}
		if err := c.stopForCopy(ctx); err != nil {
			return err
		}
		return c.copier.putInPlace(ctx, plan, journal, swap.Keeping)
	})
}

// canShare returns nil if the copy can be made from reflinks to the local data. Otherwise it
// returns the reason why a full base backup is needed.
func (c *besideCloner) canShare(plan copyPlan) error {
	if len(c.cfg.CloneCommand) > 0 {
		return errors.New("CloneCommand is set")
	}
	return cmp.Or(c.reflinkErr, c.swap.CanShare(plan.sites))
}

// rewindShared creates the copy from this node's own data: it reflinks the files and then runs
// pg_rewind on the reflinks. The time this takes depends on how much has diverged rather than on
// the size of the data. The server is stopped first. After a failure, the next copy is a full base
// backup.
func (c *besideCloner) rewindShared(ctx context.Context, plan copyPlan) error {
	if err := c.stopForCopy(ctx); err != nil {
		return err
	}
	err := c.swap.Share(plan.sites)
	if err == nil {
		err = c.rewinder.rewindCopy(ctx, plan)
	}
	if err != nil && context.Cause(ctx) == nil {
		c.reflinkErr = fmt.Errorf("could not rewind a reflink copy of the local data: %w", err)
	}
	return err
}

// stopForCopy stops the standby whose data is about to be replaced. If a fast shutdown does not
// finish within ReloadTimeout, it falls back to an immediate shutdown.
func (c *besideCloner) stopForCopy(ctx context.Context) error {
	server, err := c.server.adopt()
	if err != nil {
		return err
	}
	if server == nil {
		return c.server.drain(ctx)
	}
	bounded, cancel := timectx.With(ctx, c.clock, c.cfg.ReloadTimeout, "fast shutdown")
	defer cancel()
	err = c.server.stop(bounded, pg.StopFast)
	if err == nil || context.Cause(ctx) != nil {
		return err
	}
	c.log.Warn("fast shutdown failed; stopping immediately before the clone replaces the data", "error", err.Error())
	return c.server.stop(ctx, pg.StopImmediate)
}

func (c *besideCloner) takeBack(ctx context.Context) error {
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

func (c *besideCloner) giveUp() error {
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
