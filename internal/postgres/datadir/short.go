package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/wal"
)

// ShortSegments returns the WAL files that are shorter than the segment size, and the segment size.
// PostgreSQL always creates full-size segments, but a file system may truncate one in a power
// failure. A standby then requests the same page forever, because the data that its walreceiver
// writes ends before the page does.
func ShortSegments(dataDir string) (short []string, segment int64, err error) {
	dir := filepath.Join(dataDir, "pg_wal")
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, fmt.Errorf("could not check for truncated WAL files: %w", err)
	}
	sizes := map[string]int64{}
	for _, entry := range entries {
		if len(entry.Name()) != segmentNameLength || !entry.Type().IsRegular() {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, 0, fmt.Errorf("could not check for truncated WAL files: %w", err)
		}
		sizes[path] = info.Size()
		if segment == 0 {
			geometry, err := geometryInHeader(path)
			if err != nil {
				return nil, 0, fmt.Errorf("could not check for truncated WAL files: %w", err)
			}
			segment = int64(geometry.Segment) //nolint:gosec // at most 1 GB
		}
	}
	for path, size := range sizes {
		if size < segment {
			short = append(short, path)
		}
	}
	return short, segment, nil
}

// segmentNameLength is the length of a WAL file name: eight hexadecimal digits each for the
// timeline, log and segment.
const segmentNameLength = 24

// geometryInHeader returns the sizes in a WAL file's header, or zero if the header is invalid or the
// file was removed.
func geometryInHeader(path string) (wal.Geometry, error) {
	header := make([]byte, wal.SegmentHeaderSize)
	if err := wal.ReadAt(path, header, 0); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, io.EOF) {
		return wal.Geometry{}, err
	}
	return wal.ParseGeometry(header), nil
}
