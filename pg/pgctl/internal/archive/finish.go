package archive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/pg"
)

// FinishWindow is the time in which Finish starts commands.
const FinishWindow = 10 * time.Second

// Finish archives the waiting files of a stopped primary in order. The shutdown has revoked the
// permit, so Finish checks the write lease itself.
func (a *Archiver) Finish(ctx context.Context, checkLease func() error) error {
	command := a.Settings().Command
	if command == "" {
		return nil
	}
	control, err := datadir.ReadControl(a.cfg.DataDir)
	if err != nil {
		return err
	}
	waiting, err := datadir.Waiting(a.cfg.DataDir)
	if err != nil {
		return err
	}
	start := a.cfg.Clock.Now()
	var refusal error
	for i, name := range waiting {
		if a.cfg.Clock.Since(start) >= FinishWindow {
			return fmt.Errorf("%d files are still waiting after %s", len(waiting)-i, FinishWindow)
		}
		if err := checkLease(); err != nil {
			return err
		}
		// A status file can outlive its segment. PostgreSQL's archiver skips such an orphan too.
		if _, err := os.Stat(a.walPath(name)); errors.Is(err, os.ErrNotExist) {
			continue
		}
		err := a.archiveWith(ctx, command, name)
		if err == nil {
			continue
		}
		// The former primary has probably archived such a file, so it must not hold up the newer ones.
		probablyArchived := errors.Is(err, walarchive.ErrDeclined) && isInherited(name, control.Timeline)
		if !probablyArchived {
			return err
		}
		if err := a.confirmArchived(ctx, control.Timeline, name); err != nil {
			refusal = fmt.Errorf("the archive command refuses %s, which the former primary may have archived: %w", name, err)
		}
	}
	return refusal
}

// confirmArchived removes a file from the queue if the archive is known to have it.
func (a *Archiver) confirmArchived(ctx context.Context, timeline pg.Timeline, name string) error {
	if err := a.requireArchived(ctx, timeline, name); err != nil {
		return err
	}
	return a.markArchived(name)
}
