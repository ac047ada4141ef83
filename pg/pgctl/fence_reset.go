package pgctl

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// resetToPosition ensures that an isolated standby will request WAL from its position, because the
// next upstream's timeline may begin there. It reports whether it had to stop the server. A running
// startup process cannot be made to abandon either of the following:
//
//   - An incomplete record that crosses a segment boundary. The standby would request the segment in
//     which the record continues, wait until the new primary has written that far, and then
//     acknowledge the WAL that it has skipped.
//   - A timeline of which it has the history file but no complete record. The standby would refuse a
//     sibling of that timeline. It fetches the history file again if it needs it.
func (l *launcher) resetToPosition(ctx context.Context, server *postmaster) (stopped bool, _ error) {
	scanner := datadir.ScannerAt(server.fencedAt)
	end, unreached, err := l.inspectEnd(ctx, scanner)
	if err != nil || !end.CrossesSegment() && len(unreached) == 0 {
		return false, err
	}
	l.log.Info("restarting PostgreSQL to discard incomplete WAL before following", "position", end.Position.String())
	if err := l.stopForRestart(ctx); err != nil {
		return false, err
	}
	// The files are final only now, because the server may not have been fenced.
	if end, unreached, err = l.inspectEnd(ctx, scanner); err != nil {
		return true, err
	}
	if end.CrossesSegment() {
		if err := l.cfg.effects.Run("discard record", func() error { return end.DiscardIncompleteRecord(l.cfg.DataDir) }); err != nil {
			return true, err
		}
	}
	return true, l.data.removeHistories(unreached)
}

// inspectEnd returns the end of the local WAL and the history files of the timelines beyond it.
func (l *launcher) inspectEnd(ctx context.Context, scanner *datadir.Scanner) (end datadir.WALEnd, unreached []string, err error) {
	if end, err = scanner.Scan(ctx, l.cfg.DataDir); err != nil {
		return end, nil, fmt.Errorf("could not find the end of the WAL: %w", err)
	}
	if end.Consistent { // otherwise recovery may need the later timelines
		unreached, err = datadir.HistoriesAbove(l.dataPath("pg_wal"), end.Position.Timeline)
	}
	return end, unreached, err
}

// removeHistories durably removes history files. The server must be stopped.
func (d *data) removeHistories(paths []string) error {
	for _, path := range paths {
		if err := d.cfg.effects.Run("remove history", func() error { return host.RemoveIfExists(path) }); err != nil {
			return fmt.Errorf("could not remove a history file: %w", err)
		}
	}
	return host.SyncDir(d.dataPath("pg_wal"))
}
