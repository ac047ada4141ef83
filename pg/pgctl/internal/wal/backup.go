package wal

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
)

// Backup describes a restored base backup before or during recovery.
type Backup struct {
	// Checkpoint is the last checkpoint record that the backup is known to contain, and Time is
	// the time of that checkpoint. Recovery cannot stop before it.
	Checkpoint pg.Position
	Time       time.Time
	Geometry   datadir.Geometry
	// Start is the first record that recovery replays, or the last checkpoint of a stopped server.
	Start pg.Position
	// MinRecovery is the minimum recovery point of a backup that was taken from a standby, or zero.
	MinRecovery pg.Position

	system       uint64
	hasEndRecord bool // a primary has marked the end of the backup in its WAL
}

// EndsAt reports whether the backup becomes consistent at a record.
func (b Backup) EndsAt(r Record) bool {
	if !b.hasEndRecord {
		return r.End >= b.MinRecovery.LSN
	}
	c := r.mainData()
	return r.manager == managerXLOG && r.info == xlogBackupEnd && pg.LSN(order.Uint64(c.take(8))) == b.Start.LSN
}

// ReadBackup reads the control file and the backup label of a data directory.
func ReadBackup(dataDir string) (Backup, error) {
	const checkpointCopyAt = 40
	control, err := datadir.ReadControl(dataDir)
	if err != nil {
		return Backup{}, err
	}
	content, err := os.ReadFile(datadir.ControlPath(dataDir))
	if err != nil {
		return Backup{}, fmt.Errorf("could not read the control file: %w", err)
	}
	c := cursor(content)
	growth := datadir.CheckpointGrowth(content)
	c.skip(checkpointCopyAt + checkpointTimeAt + growth)
	backup := Backup{
		Checkpoint: pg.Position{Timeline: control.Timeline, LSN: control.Checkpoint()},
		Time:       time.Unix(c.int64(), 0).UTC(), system: order.Uint64(content),
	}
	// The offset of the WAL page and segment sizes depends on the version. They always follow the
	// constant floatFormat and the block and segment sizes of relation files.
	_, c, _ = bytes.Cut(content, order.AppendUint64(nil, math.Float64bits(1234567.0)))
	c.skip(8)
	if growth > 0 {
		c.skip(4) // PostgreSQL 19 also records the size of SLRU segments here
	}
	backup.Geometry.Page, backup.Geometry.Segment = uint64(c.uint32()), uint64(c.uint32())
	if backup.Geometry.Page == 0 || backup.Geometry.Segment < backup.Geometry.Page {
		return Backup{}, fmt.Errorf("could not find the WAL segment size in %s", datadir.ControlPath(dataDir))
	}
	text, err := readIfExists(filepath.Join(dataDir, "backup_label"))
	backup.Start, backup.MinRecovery = backup.Checkpoint, control.MinRecovery()
	if label := parseLabel(string(text)); label.timeline != 0 {
		backup.Start, backup.hasEndRecord = pg.Position{Timeline: label.timeline, LSN: label.start}, !label.fromStandby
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
