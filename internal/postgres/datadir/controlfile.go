package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// Values of DBState in catalog/pg_control.h.
const (
	StateShutDown           = 1
	StateShutDownInRecovery = 2
	StateInArchiveRecovery  = 5
	StateInProduction       = 6
)

// stateNames are the names that pg_controldata prints for the values of DBState.
var stateNames = []string{
	"starting up", "shut down", "shut down in recovery", "shutting down", "in crash recovery", "in archive recovery", "in production",
}

// Control holds the leading fields of global/pg_control.
type Control struct {
	system      uint64      // system identifier
	State       uint32      // DBState
	checkpoint  pg.LSN      // start of the last checkpoint record
	Timeline    pg.Timeline // timeline of the last checkpoint
	minRecovery pg.LSN      // a standby is consistent once it has replayed up to here

	minRecoveryTimeline pg.Timeline
	backupStart         pg.LSN // not zero until recovery has reached the end of a base backup
}

// SystemID returns the system identifier in decimal, as PostgreSQL prints it.
func (f Control) SystemID() string { return strconv.FormatUint(f.system, 10) }

// Checkpoint returns the start of the last checkpoint record.
func (f Control) Checkpoint() pg.LSN { return f.checkpoint }

// MinRecovery returns the minimum recovery point. It is zero for a primary.
func (f Control) MinRecovery() pg.Position {
	return pg.Position{Timeline: f.minRecoveryTimeline, LSN: f.minRecovery}
}

// Clean reports whether the server shut down cleanly, either as a primary or in recovery.
func (f Control) Clean() bool {
	return f.State == StateShutDown || f.State == StateShutDownInRecovery
}

func (f Control) StateName() string {
	if int(f.State) < len(stateNames) {
		return stateNames[f.State]
	}
	return "state " + strconv.FormatUint(uint64(f.State), 10)
}

// ControlPath returns the path of a data directory's control file.
func ControlPath(dataDir string) string { return filepath.Join(dataDir, "global", "pg_control") }

// ReadControl reads the control file of a data directory. PostgreSQL writes the file in a single
// operation, so it can be read while the server is running. ReadControl returns pg.ErrCorrupt if
// the checksum does not match and os.ErrNotExist if the file is missing.
func ReadControl(dataDir string) (Control, error) { return ReadControlFile(ControlPath(dataDir)) }

// ReadControlFile is like ReadControl but takes the path of the file.
func ReadControlFile(path string) (Control, error) {
	const (
		stateAt       = 16  // after the system identifier and two version numbers
		checkpointAt  = 32  // after the time of the last update
		timelineAt    = 48  // in the copy of the checkpoint record, after its redo pointer
		minRecoveryAt = 136 // after that copy and the position counter of unlogged relations
		maxSize       = 8 << 10
	)
	f, err := os.Open(path) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return Control{}, host.FileFault(path, err)
	}
	defer f.Close() //nolint:errcheck // opened read-only
	content, err := io.ReadAll(io.LimitReader(f, maxSize))
	if err != nil {
		return Control{}, fmt.Errorf("could not read pg_control: %w", host.FileFault(path, err))
	}
	if !hasValidChecksum(content) {
		return Control{}, &pg.FaultError{Kind: pg.ErrCorrupt, Path: path, Err: errors.New("checksum mismatch"), Remedy: CloneRemedy}
	}
	return Control{
		system:      binary.NativeEndian.Uint64(content),
		State:       binary.NativeEndian.Uint32(content[stateAt:]),
		checkpoint:  pg.LSN(binary.NativeEndian.Uint64(content[checkpointAt:])),
		Timeline:    pg.Timeline(binary.NativeEndian.Uint32(content[timelineAt:])),
		minRecovery: pg.LSN(binary.NativeEndian.Uint64(content[minRecoveryAt+CheckpointGrowth(content):])),

		minRecoveryTimeline: pg.Timeline(binary.NativeEndian.Uint32(content[minRecoveryAt+8+CheckpointGrowth(content):])),
		backupStart:         pg.LSN(binary.NativeEndian.Uint64(content[minRecoveryAt+16+CheckpointGrowth(content):])),
	}, nil
}

// ReadSystemID returns the system identifier, which is the first field of the control file in every
// version. Unlike ReadControl, it does not verify the checksum, so it also identifies corrupt data.
func ReadSystemID(dataDir string) (string, error) {
	path := ControlPath(dataDir)
	file, err := os.Open(path) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return "", fmt.Errorf("could not open the control file: %w", err)
	}
	defer file.Close() //nolint:errcheck // opened read-only
	var control Control
	if err := binary.Read(file, binary.NativeEndian, &control.system); err != nil {
		return "", fmt.Errorf("could not read control file %s: %w", path, err)
	}
	return control.SystemID(), nil
}

// CheckpointGrowth returns the number of bytes to add to the offsets of the fields that follow the
// multixact offset in a control file's copy of the checkpoint record. The record is longer since
// PostgreSQL 19.
func CheckpointGrowth(content []byte) int {
	const versionAt, version19 = 8, 1900 // pg_control_version
	if binary.NativeEndian.Uint32(content[versionAt:]) >= version19 {
		return 8
	}
	return 0
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hasValidChecksum reports whether a control file is intact. The checksum follows the data that it
// covers, whose length depends on the PostgreSQL version, so every plausible length is tried.
func hasValidChecksum(content []byte) bool {
	const shortest, longest = 128, 1024 // about 300 bytes in PostgreSQL 13 to 19
	for length := shortest; length <= longest && length+4 <= len(content); length += 4 {
		if crc32.Checksum(content[:length], castagnoli) == binary.NativeEndian.Uint32(content[length:]) {
			return true
		}
	}
	return false
}

// ShutdownEnd returns the end of the WAL of a primary that shut down cleanly, which is the end of
// the shutdown checkpoint record. It reads the record from the WAL and validates it. All server
// processes must have exited.
func ShutdownEnd(dataDir string) (pg.Position, error) {
	control, err := ReadControl(dataDir)
	if err != nil {
		return pg.Position{}, err
	}
	if control.State != StateShutDown {
		return pg.Position{}, fmt.Errorf("server did not shut down cleanly as a primary (control file state %d)", control.State)
	}
	end, err := shutdownRecordEnd(filepath.Join(dataDir, "pg_wal"), control)
	if err != nil {
		return pg.Position{}, fmt.Errorf("shutdown checkpoint at %s on timeline %d: %w", control.checkpoint, control.Timeline, err)
	}
	return pg.Position{Timeline: control.Timeline, LSN: end}, nil
}

// shutdownRecordEnd returns the end of the record at the control file's checkpoint location. It
// fails unless the record is a valid shutdown checkpoint on the control file's timeline.
func shutdownRecordEnd(directory string, control Control) (pg.LSN, error) {
	_, record, err := readCheckpoint(directory, control.Timeline, control.checkpoint)
	if err != nil {
		return 0, err
	}
	if !record.Shutdown || record.Redo != (pg.Position{Timeline: control.Timeline, LSN: control.checkpoint}) {
		return 0, errors.New("record is not a shutdown checkpoint")
	}
	return record.End, nil
}

// readCheckpoint reads a checkpoint record from the files of one timeline.
func readCheckpoint(directory string, timeline pg.Timeline, at pg.LSN) (wal.Geometry, wal.Checkpoint, error) {
	geometry, err := geometryOf(directory, timeline, at)
	if err != nil {
		return geometry, wal.Checkpoint{}, err
	}
	reader := &wal.Reader{Geometry: geometry, LoadPage: func(address uint64) ([]byte, error) {
		return readPages(directory, geometry, timeline, address, geometry.Page)
	}}
	record, err := reader.Checkpoint(at)
	return geometry, record, err
}

// geometryOf reads the segment and page sizes from the header of the segment that contains a
// position. The name of that file depends on the segment size, so every possible size is tried.
func geometryOf(directory string, timeline pg.Timeline, at pg.LSN) (wal.Geometry, error) {
	for size := uint64(wal.SmallestSegment); size <= wal.LargestSegment; size *= 2 {
		name := wal.Geometry{Segment: size}.FileName(timeline, at)
		header := make([]byte, wal.SegmentHeaderSize)
		if err := wal.ReadAt(filepath.Join(directory, name), header, 0); errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			return wal.Geometry{}, err
		}
		if geometry := wal.ParseGeometry(header); geometry.Segment == size && wal.IsPage(header, at-at%pg.LSN(size)) {
			return geometry, nil
		}
	}
	return wal.Geometry{}, errors.New("no WAL file contains the record")
}

// SignalFile is the file that makes a server start as a standby.
const SignalFile = "standby.signal"

// SignalPath returns the path of a data directory's SignalFile.
func SignalPath(dataDir string) string { return filepath.Join(dataDir, SignalFile) }

// CloneRemedy is the remedy for corrupt data.
const CloneRemedy = "keep the directory for analysis, and re-clone the node from another server or restore a backup"
