package datadir

import (
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// Recovery returns the progress of a starting server in bytes: the WAL replayed so far and the
// total to replay. The reached argument is the WAL file that recovery has reached, or "" before the
// server starts. Both results are zero if the progress is unknown.
func Recovery(dataDir, reached string) (done, total uint64) {
	directory := filepath.Join(dataDir, "pg_wal")
	control, err := ReadControl(dataDir)
	if err != nil {
		return 0, 0
	}
	geometry, redo, err := RecoveryStart(dataDir, control.checkpoint, control.Timeline)
	if err != nil {
		return 0, 0
	}
	end := redo + 1
	ok := true
	if reached != "" {
		_, end, ok = SegmentEnd(reached, geometry.Segment)
	}
	entries, err := os.ReadDir(directory)
	if !ok || err != nil || end <= redo {
		return 0, 0
	}
	newest := end
	for _, entry := range entries {
		timeline, at, ok := SegmentEnd(entry.Name(), geometry.Segment)
		if !ok || at <= newest {
			continue
		}
		// Recycled segments still contain old WAL and must not be counted.
		if written, err := hasPage(directory, geometry, timeline, at-pg.LSN(geometry.Segment)); err == nil && written {
			newest = at
		}
	}
	begin := max(redo, end-pg.LSN(geometry.Segment))
	return uint64(begin - redo), uint64(newest - redo)
}
