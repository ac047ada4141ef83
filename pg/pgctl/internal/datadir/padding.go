package datadir

import (
	"bytes"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/wal"
)

// CompletePadding fills the rest of a segment with zeros if the WAL ends with a segment switch at the
// given position. No WAL receiver may be running.
//
// A standby that lost its primary during the padding has recycled content there. Recovery ignores
// it, but a promoted standby archives the segment again. An archive command rejects a file that
// differs from the one that the former primary has archived, and archiving would stop for good.
func CompletePadding(directory string, end pg.Position) error {
	if end.LSN%wal.SmallestSegment != 0 {
		return nil
	}
	_, geometry, err := listSegments(directory)
	if err != nil || geometry.Segment == 0 || uint64(end.LSN)%geometry.Segment != 0 {
		return err
	}
	lineage, err := ReadLineage(directory, end.Timeline)
	if err != nil {
		return err
	}
	last, err := newLineageReader(directory, geometry, lineage, end.LSN).lastRecord(uint64(end.LSN))
	if err != nil || last.End != end.LSN {
		return err
	}
	path, offset := filepath.Join(directory, geometry.FileName(end.Timeline, end.LSN-1)), geometry.Segment-uint64(last.End-last.DataEnd)
	padding := make([]byte, last.End-last.DataEnd)
	if err := wal.ReadAt(path, padding, int64(offset)); err != nil || bytes.Count(padding, []byte{0}) == len(padding) { //nolint:gosec // less than the segment size
		return err
	}
	clear(padding)
	return updateFile(path, padding, offset)
}
