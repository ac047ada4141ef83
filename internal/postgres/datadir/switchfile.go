package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// CompleteFirstSegments repairs the first WAL file of each timeline if it is incomplete before the switch point,
// and returns the paths of the repaired files. The server must be stopped.
//
// A standby that follows a timeline switch receives the segment with the switch point again, from its
// beginning. If a crash or a full disk interrupts that, recovery prefers the incomplete new file to the
// parent timeline's file, and then refuses to start because it would have to go back to the parent. Both
// files have the same content before the switch point, so the missing part is copied from the parent.
func CompleteFirstSegments(dataDir string) (repaired []string, _ error) {
	directory := filepath.Join(dataDir, "pg_wal")
	files, geometry, err := listSegments(directory)
	if err != nil {
		return nil, err
	}
	histories := map[pg.Timeline]pg.History{}
	for _, file := range files { // sorted by timeline, so a parent is repaired first
		history, known := histories[file.timeline]
		if !known {
			history = LineageOf(directory, file.timeline).History
			histories[file.timeline] = history
		}
		if len(history) == 0 {
			continue
		}
		fork := history[len(history)-1]
		if fork.At <= file.start || file.name != geometry.FileName(file.timeline, fork.At) {
			continue
		}
		path := filepath.Join(directory, file.name)
		lineage := pg.Lineage{Timeline: fork.Timeline, History: history[:len(history)-1]}
		parent := wal.Files{Directory: directory, Geometry: geometry, Lineage: lineage, Limit: fork.At}
		done, err := completeSegment(path, parent, file.start)
		if err != nil {
			return repaired, fmt.Errorf("could not complete WAL file %s: %w", path, err)
		}
		if done {
			repaired = append(repaired, path)
		}
	}
	return repaired, nil
}

// completeSegment makes the file at path, whose segment begins at start, equal to the parent timeline's
// file up to the switch point, which is parent.Limit. The bytes are compared, because the last page
// that was written may be torn and still have a valid header. It does nothing unless the parent's
// records are valid up to the switch point.
func completeSegment(path string, parent wal.Files, start pg.LSN) (bool, error) {
	own := make([]byte, parent.Limit-start)
	inherited := make([]byte, parent.Limit-start)
	errOwn := wal.ReadAt(path, own, 0)
	switch err := wal.ReadAt(parent.Path(start), inherited, 0); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, io.EOF):
		return false, nil
	case err != nil:
		return false, err
	case errOwn != nil && !errors.Is(errOwn, io.EOF):
		return false, errOwn
	case bytes.Equal(own, inherited):
		return false, nil
	}
	reader := parent.Reader()
	from, err := reader.SegmentOfRecord(start)
	if err != nil {
		return false, err
	}
	end, err := reader.ScanFrom(from, parent.Limit, func(record wal.Record) bool { return record.End < parent.Limit })
	if err != nil || end != parent.Limit {
		return false, err
	}
	return true, updateFile(path, inherited, 0)
}
