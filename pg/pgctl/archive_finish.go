package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

const (
	// finishWindow is the time in which FinishArchiving starts commands.
	finishWindow = 10 * time.Second
	// finishTimeout leaves the last command time to exit, because a command that is killed may leave
	// an incomplete file in the archive.
	finishTimeout = 2 * finishWindow
)

// FinishArchiving implements pg.Controller. It starts no archive command after 10 seconds, and
// returns after at most 20.
func (c *Controller) FinishArchiving(ctx context.Context, lease pg.Warrant) error {
	ctx, cancel := timectx.With(ctx, c.clock, finishTimeout, "archiving the remaining WAL")
	defer cancel()
	return c.opLock.run(ctx, "archive the remaining WAL", func(ctx context.Context) error {
		if lease == nil {
			return fmt.Errorf("%w: none was provided", pg.ErrNoWarrant)
		}
		server, err := c.server.adopt()
		if err != nil {
			return err
		}
		if server != nil { // Its archiver could run the command for the same file.
			return errors.New("PostgreSQL is still running")
		}
		// A server that has not served as the primary might have WAL that the cluster later
		// discards.
		if served, err := c.servedAsPrimary(); err != nil || !served {
			return err
		}
		return c.archiveQueue.finish(ctx, lease)
	})
}

// servedAsPrimary reports whether the server was last configured as a primary with client access open.
func (c *Controller) servedAsPrimary() (bool, error) {
	standby, err := host.Exists(c.cfg.signalFile())
	return !standby && c.settings.current().GateOpen, err
}

// finish archives the waiting files of a stopped primary in order. The shutdown has revoked the
// permit, so finish checks the write lease itself.
func (q *archiveQueue) finish(ctx context.Context, lease pg.Warrant) error {
	command := q.archiving.Load().Command
	if command == "" {
		return nil
	}
	control, err := datadir.ReadControl(q.cfg.DataDir)
	if err != nil {
		return err
	}
	waiting, err := datadir.Waiting(q.cfg.DataDir)
	if err != nil {
		return err
	}
	start := q.clock.Now()
	var refusal error
	for i, name := range waiting {
		if q.clock.Since(start) >= finishWindow {
			return fmt.Errorf("%d files are still waiting after %s", len(waiting)-i, finishWindow)
		}
		if err := checkWarrant(lease); err != nil {
			return err
		}
		// A status file can outlive its segment. PostgreSQL's archiver skips such an orphan too.
		if _, err := os.Stat(q.dataPath("pg_wal", name)); errors.Is(err, os.ErrNotExist) {
			continue
		}
		err := q.archiveWith(ctx, command, name)
		if err == nil {
			continue
		}
		// The former primary has probably archived such a file, so it must not hold up the newer ones.
		probablyArchived := errors.Is(err, walarchive.ErrDeclined) && isInherited(name, control.Timeline)
		if !probablyArchived {
			return err
		}
		if err := q.confirmArchived(ctx, control.Timeline, name); err != nil {
			refusal = fmt.Errorf("the archive command refuses %s, which the former primary may have archived: %w", name, err)
		}
	}
	return refusal
}

// confirmArchived removes a file from the queue if the archive is known to have it.
func (q *archiveQueue) confirmArchived(ctx context.Context, timeline pg.Timeline, name string) error {
	if err := q.requireArchived(ctx, timeline, name); err != nil {
		return err
	}
	return q.markArchived(name)
}
