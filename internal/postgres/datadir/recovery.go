package datadir

import (
	"cmp"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// RecoveryStart returns the redo position of a checkpoint, read from its record in the local WAL.
// It also searches later timelines, because a promotion renames the last segment of the old
// timeline to .partial for archiving and copies its content to the new timeline.
func RecoveryStart(dataDir string, checkpoint pg.LSN, timeline pg.Timeline) (geometry wal.Geometry, redo pg.LSN, err error) {
	control, err := ReadControl(dataDir)
	if err != nil {
		return geometry, 0, err
	}
	var first error
	for ; timeline <= control.Timeline; timeline++ {
		var record wal.Checkpoint
		if geometry, record, err = readCheckpoint(filepath.Join(dataDir, "pg_wal"), timeline, checkpoint); err == nil {
			return geometry, record.Redo.LSN, nil
		}
		first = cmp.Or(first, err)
	}
	return geometry, 0, first
}
