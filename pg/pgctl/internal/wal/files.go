package wal

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
)

// readAhead is the number of bytes that a Reader from Files.Reader reads at once.
const readAhead = 256 << 10

// Files is the WAL of one lineage in a directory.
type Files struct {
	Directory string
	Geometry  datadir.Geometry
	Lineage   pg.Lineage
	Limit     pg.LSN // the end of the WAL that has been written
}

// Path returns the file that contains a position. The segment of a switch point is read from the
// newer timeline, whose file repeats the older timeline's part.
func (f Files) Path(at pg.LSN) string {
	size := pg.LSN(f.Geometry.Segment)
	return filepath.Join(f.Directory, f.Geometry.FileName(f.Lineage.Owner(at-at%size+size), at))
}

// Reader returns a reader for the pages before Limit. It needs little memory for any segment size.
func (f Files) Reader() *Reader {
	var start uint64
	var buffer []byte
	size, limit := f.Geometry.Page, uint64(f.Limit)
	return &Reader{Geometry: f.Geometry, loadPage: func(address uint64) ([]byte, error) {
		if address >= limit {
			return nil, nil
		}
		if address < start || address >= start+uint64(len(buffer)) {
			offset := address % f.Geometry.Segment
			next := make([]byte, min(max(readAhead, size), f.Geometry.Segment-offset, (limit-address+size-1)/size*size))
			err := datadir.ReadAt(f.Path(pg.LSN(address)), next, int64(offset)) //nolint:gosec // less than the segment size
			if errors.Is(err, fs.ErrNotExist) {
				return nil, nil
			}
			if err != nil {
				return nil, err
			}
			start, buffer = address, next
		}
		return buffer[address-start:][:size], nil
	}}
}

// Last returns the last complete record, searching from a record or from the start of a segment.
// The record is zero if there is none. The intact result is false if the WAL between that record
// and Limit is not the beginning of another record, which means that it is damaged.
func (f Files) Last(from pg.LSN) (last Record, intact bool, err error) {
	r, beyond := f.Reader(), false
	_, err = r.ScanFrom(from, f.Limit, func(record Record) bool {
		if beyond = record.End > f.Limit; !beyond {
			last = Record{Start: record.Start, End: record.End}
		}
		return !beyond
	})
	return last, last.End == f.Limit || beyond || last.End != 0 && r.writtenUpTo(last.End, f.Limit), err
}
