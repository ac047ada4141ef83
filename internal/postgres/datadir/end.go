package datadir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// End returns the end of the last complete WAL record in directory, which is the position that a
// standby reaches by replaying all of its local WAL. The from argument must be the start of a
// record or the end of the WAL.
//
// Only the last segments are read. WAL is received in order, so the earlier ones are complete.
func End(directory string, geometry wal.Geometry, from pg.LSN) (pg.LSN, error) {
	end, err := findEnd(directory, geometry, from)
	if err != nil {
		return 0, fmt.Errorf("could not find the end of the WAL after %s: %w", from, err)
	}
	return end, nil
}

func findEnd(directory string, geometry wal.Geometry, from pg.LSN) (pg.LSN, error) {
	reader, err := directoryReader(directory, geometry, anyTimeline, geometry.Page)
	if err != nil {
		return 0, err
	}
	size := pg.LSN(geometry.Segment)
	first := from - from%size
	last := first
	for ; ; last += size {
		page, err := reader.LoadPage(uint64(last + size))
		if err != nil {
			return 0, err
		}
		if page == nil {
			break
		}
	}
	// The last segment may hold only part of a record, so the search starts before it.
	for next := last; next > first+size; next -= size {
		record, found, err := reader.First(next - size)
		if err != nil {
			return 0, err
		}
		if found {
			from = record.Start
			break
		}
	}
	return reader.Scan(from, func(wal.Record) bool { return true })
}

// ScanAll is like End, but it reads and checks every record.
func ScanAll(ctx context.Context, directory string, geometry wal.Geometry, from pg.LSN) (pg.LSN, error) {
	reader, err := directoryReader(directory, geometry, anyTimeline, geometry.Segment)
	if err != nil {
		return 0, err
	}
	end, err := reader.Scan(from, func(wal.Record) bool { return ctx.Err() == nil })
	return end, errors.Join(err, context.Cause(ctx))
}

// CrashRecoveryEnd returns the position at which crash recovery of a stopped primary would end.
//
// If the last record is incomplete because its next page was never written, the result is the start
// of that page. PostgreSQL keeps the first part of such a record and continues there.
func CrashRecoveryEnd(ctx context.Context, dataDir string) (pg.Position, error) {
	found, err := new(Scanner).Scan(ctx, dataDir)
	if err != nil || found.missingPage == 0 {
		return found.Position, err
	}
	timeline, err := TimelineOf(filepath.Join(dataDir, "pg_wal"), found.geometry, found.missingPage)
	return pg.Position{Timeline: timeline, LSN: found.missingPage}, err
}

// directoryReader returns a reader for the files of all timelines in directory. Each read selects a
// file as TimelineOf does, and takes up to readAhead bytes from it. A timeline above newest is
// ignored unless it has a history file.
func directoryReader(directory string, geometry wal.Geometry, newest pg.Timeline, readAhead uint64) (*wal.Reader, error) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return nil, err
	}
	return &wal.Reader{Geometry: geometry, LoadPage: func(address uint64) ([]byte, error) {
		timeline, err := fileWith(directory, entries, geometry, pg.LSN(address), newest, hasPage)
		if err != nil || timeline == 0 {
			return nil, err
		}
		return readPages(directory, geometry, timeline, address, readAhead)
	}}, nil
}

// readPages reads up to size bytes of a timeline's file, starting at a page. The missing part of a
// truncated file reads as zeros, because the file is padded before a server starts. See
// ShortSegments.
func readPages(directory string, geometry wal.Geometry, timeline pg.Timeline, address, size uint64) ([]byte, error) {
	offset := address % geometry.Segment
	data := make([]byte, min(max(size, geometry.Page), geometry.Segment-offset))
	path := filepath.Join(directory, geometry.FileName(timeline, pg.LSN(address)))
	if err := wal.ReadAt(path, data, int64(offset)); err != nil && !errors.Is(err, io.EOF) { //nolint:gosec // less than the segment size
		return nil, err
	}
	return data, nil
}
