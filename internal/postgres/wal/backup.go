package wal

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// Backup describes a restored base backup before or during recovery.
type Backup struct {
	// Checkpoint is the last checkpoint record that the backup is known to contain, and Time is
	// the time of that checkpoint. Recovery cannot stop before it.
	Checkpoint pg.Position
	Time       time.Time
	Geometry   Geometry
	// Start is the first record that recovery replays, or the last checkpoint of a stopped server.
	Start pg.Position
	// MinRecovery is the minimum recovery point of a backup that was taken from a standby, or zero.
	MinRecovery pg.Position

	System       uint64 // the system identifier
	HasEndRecord bool   // a primary has marked the end of the backup in its WAL
}

// EndsAt reports whether the backup becomes consistent at a record.
func (b Backup) EndsAt(r Record) bool {
	if !b.HasEndRecord {
		return r.End >= b.MinRecovery.LSN
	}
	c := r.mainData()
	return r.manager == managerXLOG && r.info == xlogBackupEnd && pg.LSN(order.Uint64(c.take(8))) == b.Start.LSN
}
