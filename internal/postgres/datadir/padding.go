package datadir

import (
	"bytes"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// CompletePadding writes the zeros between the last record and the given end of the WAL. That is the
// record's alignment, or the rest of the segment after a switch. No WAL receiver may be running.
//
// A standby that lost its primary during the padding has recycled content there. Recovery ignores
// it, but programs that compare WAL do not. A witness would report a divergence. An archive command
// would reject a segment that differs from the former primary's, and archiving would stop for good.
func CompletePadding(directory string, end pg.Position) error {
	_, geometry, err := listSegments(directory)
	if err != nil || geometry.Segment == 0 {
		return err
	}
	lineage, err := ReadLineage(directory, end.Timeline)
	if err != nil {
		return err
	}
	last, err := newLineageReader(directory, geometry, lineage, end.LSN).lastRecord(uint64(end.LSN))
	if err == nil && last.End == 0 { // the record is longer than searchLimit
		files := wal.Files{Directory: directory, Geometry: geometry, Lineage: lineage, Limit: end.LSN}
		var from pg.LSN
		if from, err = files.SegmentOfRecord(end.LSN - 1); err == nil {
			last, _, err = files.Last(from)
		}
	}
	if err != nil || last.End != end.LSN || last.DataEnd == last.End {
		return err
	}
	path := filepath.Join(directory, geometry.FileName(end.Timeline, end.LSN-1))
	offset := uint64(last.DataEnd) % geometry.Segment
	padding := make([]byte, last.End-last.DataEnd)
	if err := wal.ReadAt(path, padding, int64(offset)); err != nil || bytes.Count(padding, []byte{0}) == len(padding) { //nolint:gosec // less than the segment size
		return err
	}
	clear(padding)
	return updateFile(path, padding, offset)
}
