package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// ReadBackup reads the control file and the backup label of a data directory.
func ReadBackup(dataDir string) (wal.Backup, error) {
	const checkpointCopyAt = 40
	control, err := ReadControl(dataDir)
	if err != nil {
		return wal.Backup{}, err
	}
	content, err := os.ReadFile(ControlPath(dataDir))
	if err != nil {
		return wal.Backup{}, fmt.Errorf("could not read the control file: %w", err)
	}
	// The offset of the WAL page and segment sizes depends on the version. They always follow the
	// constant floatFormat and the block and segment sizes of relation files.
	order := binary.NativeEndian
	sizesAt := 8
	_, rest, _ := bytes.Cut(content, order.AppendUint64(nil, math.Float64bits(floatFormat)))
	if len(rest) > 0 && CheckpointGrowth(content) > 0 {
		sizesAt += 4 // PostgreSQL 19 also records the size of SLRU segments here
	}
	backup := wal.Backup{
		Checkpoint: pg.Position{Timeline: control.Timeline, LSN: control.checkpoint},
		System:     control.system,
	}
	if len(content) >= floatFormatAt && len(rest) >= sizesAt+8 {
		backup.Geometry.Page = uint64(order.Uint32(rest[sizesAt:]))
		backup.Geometry.Segment = uint64(order.Uint32(rest[sizesAt+4:]))
	}
	if backup.Geometry.Page == 0 || backup.Geometry.Segment < backup.Geometry.Page {
		return wal.Backup{}, fmt.Errorf("could not find the WAL segment size in %s", ControlPath(dataDir))
	}
	seconds := order.Uint64(content[checkpointCopyAt+wal.CheckpointTimeAt+CheckpointGrowth(content):])
	backup.Time = time.Unix(int64(seconds), 0).UTC()                 //nolint:gosec // the field is signed
	text, err := os.ReadFile(filepath.Join(dataDir, "backup_label")) //nolint:gosec // a file in the data directory
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	backup.Start = backup.Checkpoint
	backup.MinRecovery = control.MinRecovery()
	if label := parseLabel(string(text)); label.timeline != 0 {
		backup.Start = pg.Position{Timeline: label.timeline, LSN: label.start}
		backup.HasEndRecord = !label.fromStandby
		if label.checkpoint > backup.Checkpoint.LSN { // some backup tools invalidate the checkpoint in the control file
			backup.Checkpoint = pg.Position{Timeline: label.timeline, LSN: label.checkpoint}
		}
	}
	return backup, err
}

// backupLabel holds fields of the file backup_label.
type backupLabel struct {
	start, checkpoint pg.LSN
	timeline          pg.Timeline
	fromStandby       bool
}

// parseLabel parses a backup label. Invalid fields are zero, and PostgreSQL reports them when recovery
// starts.
func parseLabel(text string) (label backupLabel) {
	for line := range strings.Lines(text) {
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), ": "); name {
		case "START WAL LOCATION":
			value, _, _ = strings.Cut(value, " ") // the file name follows
			label.start, _ = pg.ParseLSN(value)
		case "CHECKPOINT LOCATION":
			label.checkpoint, _ = pg.ParseLSN(value)
		case "START TIMELINE":
			timeline, _ := strconv.ParseUint(value, 10, 32)
			label.timeline = pg.Timeline(timeline)
		case "BACKUP FROM":
			label.fromStandby = value == "standby"
		}
	}
	return label
}
