package major

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// By itself, pg_upgrade returns to timeline 1. In an archive that both versions share, recovery of a new
// backup would then find the old version's history files, and a second upgrade after a rollback would
// reuse the segment names of the first. This file makes an upgrade start a timeline, as a promotion does.

// setWALStart applies Config.Timeline and Config.MinWAL to the empty cluster. pg_upgrade resets the WAL
// again, but pg_resetwal never lowers the timeline or the position. Doing this after pg_upgrade would
// remove the WAL that the migrated logical slots need.
func (u *Upgrade) setWALStart(ctx context.Context) error {
	if u.cfg.Timeline <= 1 && u.cfg.MinWAL == 0 {
		return nil
	}
	first := u.geometry.FileName(max(u.cfg.Timeline, 1), u.cfg.MinWAL)
	_, err := u.execute(ctx, process.Tool{Argv: []string{filepath.Join(u.cfg.NewBin, "pg_resetwal"), "-l", first, u.cfg.NewDir}})
	return err
}

// newHistory returns the history of Config.Timeline, or nil if the new data is on timeline 1. The old
// server must be stopped.
//
// The timeline branches off where the old server's WAL ends. The history file can reach the archive of
// the old version, where recovery takes it for the latest timeline, and refuses to start unless the
// backup is part of its history. Such a recovery stops at the end of the old WAL, because the new WAL
// starts in a later segment and has another system identifier.
func (u *Upgrade) newHistory() (pg.History, error) {
	if u.cfg.Timeline <= 1 {
		return nil, nil
	}
	end, err := datadir.ShutdownEnd(u.cfg.DataDir)
	if err != nil {
		return nil, fmt.Errorf("could not find the end of the old WAL: %w", err)
	}
	if end.Timeline >= u.cfg.Timeline {
		return nil, fmt.Errorf("invalid timeline %d for the upgraded data: the old data is already on timeline %d", u.cfg.Timeline, end.Timeline)
	}
	old, err := datadir.ReadLineage(filepath.Join(u.cfg.DataDir, "pg_wal"), end.Timeline)
	if err != nil {
		return nil, err
	}
	return append(old.History, pg.Switch{Timeline: end.Timeline, At: end.LSN, Reason: "major version upgrade"}), nil
}

// writeHistory gives the upgraded data its history file, which standbys and base backups request, and
// queues that file for archiving.
func (u *Upgrade) writeHistory(history pg.History) error {
	if history == nil {
		return nil
	}
	control, err := datadir.ReadControl(u.cfg.NewDir)
	if err != nil {
		return err
	}
	if control.Timeline != u.cfg.Timeline {
		return fmt.Errorf("pg_upgrade left the data on timeline %d instead of %d", control.Timeline, u.cfg.Timeline)
	}
	name := wal.HistoryName(u.cfg.Timeline)
	if err := u.user.WriteFile(filepath.Join(u.cfg.NewDir, "pg_wal", name), []byte(history.String())); err != nil {
		return fmt.Errorf("could not write the history of timeline %d: %w", u.cfg.Timeline, err)
	}
	return datadir.SendAgain(u.user, u.cfg.NewDir, []string{name})
}
