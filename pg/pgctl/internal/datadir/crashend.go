package datadir

import (
	"context"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// CrashRecoveryEnd returns the position at which crash recovery of a stopped primary would end. Like
// recovery, it reads every record from the redo point of the last checkpoint, and stops at the first
// one that is missing or invalid.
//
// If the last record is incomplete because its next page was never written, the result is the start
// of that page. PostgreSQL keeps the first part of such a record and continues there.
func CrashRecoveryEnd(ctx context.Context, dataDir string) (pg.Position, error) {
	control, err := ReadControl(dataDir)
	if err != nil {
		return pg.Position{}, err
	}
	geometry, redo, err := RecoveryStart(dataDir, control.checkpoint, control.Timeline)
	if err != nil {
		return pg.Position{}, err
	}
	directory := filepath.Join(dataDir, "pg_wal")
	entries, err := os.ReadDir(directory)
	if err != nil {
		return pg.Position{}, err
	}
	s := &walScan{directory: directory, geometry: geometry, entries: entries, readAhead: 1 << 20}
	at, previous := uint64(redo), uint64(0)
	for {
		if err := context.Cause(ctx); err != nil {
			return pg.Position{}, err
		}
		record, next, err := s.record(at, previous)
		if err != nil {
			return pg.Position{}, err
		}
		if next == 0 {
			break
		}
		at, previous = next, record
	}
	end := pg.LSN(max(at, s.missingPage))
	timeline, err := TimelineOf(directory, geometry, end)
	return pg.Position{Timeline: timeline, LSN: end}, err
}
