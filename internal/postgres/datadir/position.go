package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// WALEnd describes where recovery of a data directory ends.
type WALEnd struct {
	// Position is the end of the last complete record.
	Position pg.Position
	// Consistent is true if the data files are consistent at Position.
	Consistent bool

	geometry    wal.Geometry
	reader      *wal.Reader
	missingPage pg.LSN // see wal.Reader.MissingPage
}

// Scanner finds the WALEnd of a data directory. It remembers its progress, so the WAL may only grow
// between calls. It is not safe for concurrent use.
type Scanner struct{ last wal.Record }

// Scan reads the WAL as recovery does. It starts at the redo point of the last checkpoint, and
// stops at the first record that is missing or invalid. The server may be running.
func (s *Scanner) Scan(ctx context.Context, dataDir string) (WALEnd, error) {
	before, err := ReadControl(dataDir)
	for err == nil {
		found, errScan := s.scanFrom(ctx, dataDir, before)
		// A restartpoint removes old segments after it has updated the control file. A scan that
		// overlaps it may have mistaken a removed segment for the end of the WAL.
		var after Control
		if after, err = ReadControl(dataDir); err == nil && after.checkpoint == before.checkpoint {
			return found, errScan
		}
		before = after
	}
	return WALEnd{}, err
}

func (s *Scanner) scanFrom(ctx context.Context, dataDir string, control Control) (WALEnd, error) {
	const readAhead = 1 << 20
	directory := filepath.Join(dataDir, "pg_wal")
	_, geometry, err := listSegments(directory)
	if err != nil {
		return WALEnd{}, err
	}
	if geometry.Segment == 0 {
		return WALEnd{}, fmt.Errorf("no valid WAL file in %s", directory)
	}
	reader, err := directoryReader(directory, geometry, max(control.Timeline, control.minRecoveryTimeline), readAhead)
	if err != nil {
		return WALEnd{}, err
	}
	reader.SystemID = control.system
	checkpoint, err := reader.Checkpoint(control.checkpoint)
	if err != nil {
		return WALEnd{}, fmt.Errorf("could not read the last checkpoint: %w", err)
	}
	if s.last.End <= checkpoint.Redo.LSN {
		s.last = wal.Record{End: checkpoint.Redo.LSN}
	}
	end, err := reader.ScanAfter(s.last, func(record wal.Record) bool {
		s.last = wal.Record{Start: record.Start, End: record.End}
		return ctx.Err() == nil
	})
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
		return WALEnd{}, err
	}
	timeline, errTimeline := TimelineOf(directory, geometry, end)
	unstartedBackup, errLabel := host.Exists(filepath.Join(dataDir, "backup_label"))
	// The data files may contain changes up to the checkpoint and the minimum recovery point. WAL
	// that ends on an earlier timeline lacks those changes, however long it is.
	coversDataFiles := end >= checkpoint.End && end >= control.minRecovery && timeline >= control.minRecoveryTimeline
	// A base backup is consistent only after recovery has reached the end of the backup.
	inBackup := control.backupStart != 0 || unstartedBackup
	return WALEnd{
		Position:   pg.Position{Timeline: timeline, LSN: end},
		Consistent: timeline != 0 && coversDataFiles && !inBackup,
		geometry:   geometry, reader: reader, missingPage: reader.MissingPage(),
	}, errors.Join(errTimeline, errLabel)
}

// Flush makes the WAL up to the position durable. PostgreSQL flushes each segment before it writes
// the next one, so only the last segment needs that.
func (e WALEnd) Flush(dataDir string) error {
	pattern := "????????" + e.geometry.FileName(0, e.Position.LSN-1)[8:]
	paths, err := filepath.Glob(filepath.Join(EscapeGlob(dataDir), "pg_wal", pattern))
	for _, path := range paths {
		err = errors.Join(err, updateFile(path, nil, 0))
	}
	return err
}

// ScannerAt returns a Scanner that continues at the end of a complete record, unless that is zero.
func ScannerAt(end pg.LSN) *Scanner { return &Scanner{last: wal.Record{End: end}} }

// CrossesSegment reports whether an incomplete record follows the position and continues in a later
// segment.
func (e WALEnd) CrossesSegment() bool {
	size := pg.LSN(e.geometry.Segment)
	return e.missingPage/size > e.Position.LSN/size
}

// DiscardIncompleteRecord erases the length of the record that follows the position, so that recovery
// ends at its start. The server must be stopped. Such a record holds no acknowledged commit, because a
// commit is acknowledged only after all WAL before its end has been flushed.
func (e WALEnd) DiscardIncompleteRecord(dataDir string) (err error) {
	directory := filepath.Join(dataDir, "pg_wal")
	start := e.Position.LSN
	if uint64(start)%e.geometry.Page == 0 { // the record follows the page header
		if start, _, err = e.reader.StartOnPage(uint64(start)); err != nil || start == 0 {
			return err
		}
	}
	entries, err := os.ReadDir(directory)
	if err != nil {
		return err
	}
	timeline, err := fileWith(directory, entries, e.geometry, start, anyTimeline, hasPage)
	if err != nil {
		return err
	}
	const lengthSize = 4 // xl_tot_len is the first field, and is never split across pages
	path := filepath.Join(directory, e.geometry.FileName(timeline, start))
	return updateFile(path, make([]byte, lengthSize), uint64(start)%e.geometry.Segment)
}

// updateFile overwrites a part of a file, which may be empty, and flushes the file.
func updateFile(path string, data []byte, offset uint64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return host.FileFault(path, err)
	}
	_, err = f.WriteAt(data, int64(offset)) //nolint:gosec // less than the segment size
	return host.FileFault(path, errors.Join(err, f.Sync(), f.Close()))
}
