package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/pg"
)

// readAhead is the number of bytes that a Reader from Files.Reader reads at once.
const readAhead = 256 << 10

// Files is the WAL of one lineage in a directory.
type Files struct {
	Directory string
	Geometry  Geometry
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
func (f Files) Reader() *Reader { return f.reader(readAhead) }

// SegmentOfRecord is like [Reader.SegmentOfRecord], without reading ahead.
func (f Files) SegmentOfRecord(at pg.LSN) (pg.LSN, error) { return f.reader(0).SegmentOfRecord(at) }

func (f Files) reader(readAhead uint64) *Reader {
	size := f.Geometry.Page
	limit := uint64(f.Limit)
	return &Reader{Geometry: f.Geometry, lineage: f.Lineage, LoadPage: func(address uint64) ([]byte, error) {
		if address >= limit {
			return nil, nil
		}
		offset := address % f.Geometry.Segment
		wanted := max(readAhead, size)
		restOfSegment := f.Geometry.Segment - offset
		upToLimit := (limit - address + size - 1) / size * size // in whole pages
		pages := make([]byte, min(wanted, restOfSegment, upToLimit))
		err := ReadAt(f.Path(pg.LSN(address)), pages, int64(offset)) //nolint:gosec // less than the segment size
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		return pages, err
	}}
}

// Last returns the last complete record, searching from a record or from the start of a segment.
// The record is zero if there is none. The intact result is false if the WAL between that record
// and Limit is not the beginning of another record, which means that it is damaged.
func (f Files) Last(from pg.LSN) (last Record, intact bool, err error) {
	r := f.Reader()
	beyond := false
	_, err = r.ScanFrom(from, f.Limit, func(record Record) bool {
		beyond = record.End > f.Limit
		if !beyond {
			last = Record{Start: record.Start, DataEnd: record.DataEnd, End: record.End}
		}
		return !beyond
	})
	intact = beyond
	if err == nil && !intact && last.End != 0 {
		intact, err = f.EndsInRecord(last)
	}
	return last, intact, err
}

// EndsInRecord reports whether the WAL between a record and Limit is at most the beginning of
// one more record. Limit may be any byte. EndsInRecord reads only the first and the last page, so
// its cost does not depend on the length of that record.
func (f Files) EndsInRecord(after Record) (bool, error) {
	r := f.reader(0)
	g := f.Geometry
	start := uint64(after.End)
	limit := uint64(f.Limit)
	const lengthSize = 4
	if g.dataBefore(limit) < g.dataBefore(start)+lengthSize {
		return true, nil
	}
	first := start - start%g.Page
	last := limit - limit%g.Page
	if limit < last+g.headerSize(last) {
		last -= g.Page
	}
	firstPage, err := r.page(first)
	if firstPage == nil {
		return false, err
	}
	header := firstPage[max(start-first, g.headerSize(first)):min(g.Page, limit-first)]
	if len(header) >= recordInfoAt && !pointsBack(header, after.End, after.Start) {
		return false, nil
	}
	end := g.dataBefore(start) + uint64(order.Uint32(header))
	if last > first {
		lastPage, err := r.page(last)
		if lastPage == nil {
			return false, err
		}
		// After a crash, the primary abandons an incomplete record and continues on a new page.
		if hasFlag(lastPage, overwriteFlag(lastPage)) && end > g.dataBefore(last) {
			return f.EndsInRecord(Record{Start: after.Start, End: pg.LSN(last)})
		}
		if g.dataBefore(last)+remainder(lastPage) != end {
			return false, nil
		}
	}
	return end > g.dataBefore(limit), nil
}

// ReadAt fills data from the given offset of a WAL file.
func ReadAt(path string, data []byte, offset int64) error {
	f, err := os.Open(path) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return fmt.Errorf("could not read WAL: %w", err)
	}
	defer f.Close() //nolint:errcheck // opened read-only
	if _, err := f.ReadAt(data, offset); err != nil {
		return fmt.Errorf("could not read WAL: %w", err)
	}
	return nil
}

// HistoryName returns the name of a timeline's history file.
func HistoryName(timeline pg.Timeline) string { return timeline.Hex() + ".history" }

// PlaceholderReason is the reason field of a placeholder history file, which only reserves a
// timeline ID.
const PlaceholderReason = "reserved by pghad, not a timeline"

// Placeholder returns the content of a placeholder history file. It claims to have branched off its
// parent before any WAL, because initdb skips the first segment, so no server tries to follow it.
func Placeholder(parent pg.Timeline) string {
	return pg.History{{Timeline: parent, At: 1, Reason: PlaceholderReason}}.String()
}

// IsPlaceholder reports whether the content of a history file only reserves a timeline ID.
func IsPlaceholder(history string) bool {
	return strings.Contains(history, PlaceholderReason) && !strings.Contains(strings.TrimSpace(history), "\n")
}
