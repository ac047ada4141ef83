package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/wal"
)

// CompleteFirstSegments repairs the first WAL file of each timeline if it ends before the switch point,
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
		done, err := completeSegment(path, filepath.Join(directory, geometry.FileName(fork.Timeline, fork.At)), geometry, file.start, fork.At)
		if err != nil {
			return repaired, fmt.Errorf("could not complete WAL file %s: %w", path, err)
		}
		if done {
			repaired = append(repaired, path)
		}
	}
	return repaired, nil
}

// completeSegment copies the missing WAL between start and fork from the file parent to the file path.
// It does nothing unless a page is missing in path and the parent has all pages.
func completeSegment(path, parent string, geometry wal.Geometry, start, fork pg.LSN) (bool, error) {
	size := uint64(fork - start)
	missing, _, err := firstMissingPage(path, geometry, start, size)
	if err != nil || missing >= size {
		return false, err
	}
	complete, data, err := firstMissingPage(parent, geometry, start, size)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || complete < size || uint64(len(data)) < size {
		return false, err
	}
	from := missing - min(missing, geometry.Page) // the preceding page may be partly written
	f, err := os.OpenFile(path, os.O_WRONLY, 0)   //nolint:gosec // the path is in a configured directory
	if err != nil {
		return false, err
	}
	_, err = f.WriteAt(data[from:size], int64(from)) //nolint:gosec // less than the segment size
	return true, errors.Join(err, f.Sync(), f.Close())
}

// firstMissingPage returns the offset of the first unwritten page in a WAL file, and the file's content.
// It stops searching when the offset has reached size.
func firstMissingPage(path string, geometry wal.Geometry, start pg.LSN, size uint64) (offset uint64, data []byte, err error) {
	data, err = os.ReadFile(path) //nolint:gosec // the path is in a configured directory
	for offset < min(size, uint64(len(data))) && wal.IsPage(data[offset:], start+pg.LSN(offset)) {
		offset += geometry.Page
	}
	return offset, data, err
}
