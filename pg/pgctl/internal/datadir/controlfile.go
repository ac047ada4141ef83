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

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
)

// Values of DBState in catalog/pg_control.h.
const (
	StateShutDown           = 1
	StateShutDownInRecovery = 2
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
		return Control{}, fmt.Errorf("read pg_control: %w", host.FileFault(path, err))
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
	}, nil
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

// These constants are from access/xlogrecord.h and access/xlog_internal.h.
const (
	recordHeaderSize    = 24
	recordInfoAt        = 16 // xl_info, then xl_rmid
	recordCRCAt         = 20
	recordAlignment     = 8
	shortPageHeaderSize = 24
	longPageHeaderSize  = 40 // first page of a segment; includes the segment and page sizes
	segmentSizeAt       = 32
	pageSizeAt          = 36
	blockDataShort      = 255 // XLR_BLOCK_ID_DATA_SHORT: a length byte followed by the data
	infoMask            = 0xF0
)

// shutdownRecordEnd returns the end of the record at the control file's checkpoint location. It
// fails unless the record is a valid shutdown checkpoint on the control file's timeline.
func shutdownRecordEnd(directory string, control Control) (pg.LSN, error) {
	geometry, err := geometryOf(directory, control)
	if err != nil {
		return 0, err
	}
	r := &recordReader{directory: directory, geometry: geometry, timeline: control.Timeline, at: uint64(control.checkpoint)}
	record, err := r.checkpoint()
	if err != nil {
		return 0, err
	}
	const checkpointShutdown = 0x00
	if record.info != checkpointShutdown || record.redo != control.checkpoint || record.timeline != control.Timeline {
		return 0, errors.New("record is not a shutdown checkpoint")
	}
	return pg.LSN(r.aligned()), nil
}

// checkpointRecord holds the relevant fields of a checkpoint record in the WAL.
type checkpointRecord struct {
	info     byte   // the kind of checkpoint
	redo     pg.LSN // where recovery from this checkpoint starts
	timeline pg.Timeline
}

// checkpoint reads a checkpoint record and validates it.
func (r *recordReader) checkpoint() (found checkpointRecord, err error) {
	header, err := r.read(recordHeaderSize)
	if err != nil {
		return found, err
	}
	length := binary.NativeEndian.Uint32(header)
	const maxSize = 1 << 10 // a checkpoint record is about 100 bytes
	if length < recordHeaderSize+2+12 || length > maxSize {
		return found, fmt.Errorf("invalid record length %d", length)
	}
	data, err := r.read(int(length - recordHeaderSize))
	if err != nil {
		return found, err
	}
	sum := crc32.Update(crc32.Checksum(data, castagnoli), castagnoli, header[:recordCRCAt])
	if sum != binary.NativeEndian.Uint32(header[recordCRCAt:]) {
		return found, errors.New("record checksum mismatch")
	}
	const resourceManagerXLOG = 0
	if header[recordInfoAt+1] != resourceManagerXLOG || data[0] != blockDataShort {
		return found, errors.New("record is not a checkpoint")
	}
	return checkpointRecord{
		info: header[recordInfoAt] & infoMask, redo: pg.LSN(binary.NativeEndian.Uint64(data[2:])),
		timeline: pg.Timeline(binary.NativeEndian.Uint32(data[10:])),
	}, nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The WAL segment size is a power of two in this range.
const (
	smallestSegment = 1 << 20
	largestSegment  = 1 << 30
)

// geometryOf reads the segment and page sizes from the header of the segment that contains the
// checkpoint. The name of that file depends on the segment size, so every possible size is tried.
func geometryOf(directory string, control Control) (Geometry, error) {
	for size := uint64(smallestSegment); size <= largestSegment; size *= 2 {
		name := Geometry{Segment: size}.FileName(control.Timeline, control.checkpoint)
		header := make([]byte, longPageHeaderSize)
		if err := ReadAt(filepath.Join(directory, name), header, 0); errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			return Geometry{}, err
		}
		start := uint64(control.checkpoint) / size * size
		page := pageHeader{magic: binary.NativeEndian.Uint16(header), address: binary.NativeEndian.Uint64(header[8:])}
		segment, pages := binary.NativeEndian.Uint32(header[segmentSizeAt:]), binary.NativeEndian.Uint32(header[pageSizeAt:])
		if page.is(start) && uint64(segment) == size && pages >= longPageHeaderSize {
			return Geometry{Segment: size, Page: uint64(pages)}, nil
		}
	}
	return Geometry{}, errors.New("no WAL file contains the record")
}

// recordReader reads the bytes of one WAL record, skipping any page headers.
type recordReader struct {
	directory string
	geometry  Geometry
	timeline  pg.Timeline
	at        uint64 // position of the next byte
}

func (r *recordReader) read(n int) ([]byte, error) {
	data := make([]byte, 0, n)
	for len(data) < n {
		if r.at%r.geometry.Page == 0 {
			if r.at += shortPageHeaderSize; (r.at-shortPageHeaderSize)%r.geometry.Segment == 0 {
				r.at += longPageHeaderSize - shortPageHeaderSize
			}
		}
		part := make([]byte, min(uint64(n-len(data)), r.geometry.Page-r.at%r.geometry.Page)) //nolint:gosec // the remaining length is positive
		path := filepath.Join(r.directory, r.geometry.FileName(r.timeline, pg.LSN(r.at)))
		if err := ReadAt(path, part, int64(r.at%r.geometry.Segment)); err != nil { //nolint:gosec // less than the segment size
			return nil, err
		}
		data = append(data, part...)
		r.at += uint64(len(part))
	}
	return data, nil
}

// aligned returns the aligned end of the record that was read. The next record starts there, or
// after the page header if that is a page boundary.
func (r *recordReader) aligned() uint64 { return aligned(r.at) }

// ReadAt fills data from the given offset of a WAL file.
func ReadAt(path string, data []byte, offset int64) error {
	f, err := os.Open(path) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return fmt.Errorf("read WAL: %w", err)
	}
	defer f.Close() //nolint:errcheck // opened read-only
	if _, err := f.ReadAt(data, offset); err != nil {
		return fmt.Errorf("read WAL: %w", err)
	}
	return nil
}

// SignalFile is the file that makes a server start as a standby.
const SignalFile = "standby.signal"

// CloneRemedy is the remedy for corrupt data.
const CloneRemedy = "keep the directory for analysis, and re-clone the node from another server or restore a backup"
