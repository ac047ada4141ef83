package datadir

import (
	"cmp"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// RecoveryStart returns the redo position of a checkpoint, read from its record in the local WAL.
// It also searches later timelines, because a promotion renames the last segment of the old
// timeline to .partial for archiving and copies its content to the new timeline.
func RecoveryStart(dataDir string, checkpoint pg.LSN, timeline pg.Timeline) (geometry Geometry, redo pg.LSN, err error) {
	control, err := ReadControl(dataDir)
	if err != nil {
		return geometry, 0, err
	}
	directory, newest := filepath.Join(dataDir, "pg_wal"), control.Timeline
	control.checkpoint = checkpoint
	var first error
	for control.Timeline = timeline; control.Timeline <= newest; control.Timeline++ {
		if geometry, err = geometryOf(directory, control); err == nil {
			r := &recordReader{directory: directory, geometry: geometry, timeline: control.Timeline, at: uint64(checkpoint)}
			var record checkpointRecord
			if record, err = r.checkpoint(); err == nil {
				return geometry, record.redo, nil
			}
		}
		first = cmp.Or(first, err)
	}
	return geometry, 0, first
}
