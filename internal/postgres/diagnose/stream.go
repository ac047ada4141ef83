package diagnose

import (
	"context"
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// SlotIsFree returns an error if a standby could not use the named slot.
func SlotIsFree(ctx context.Context, s *client.Session, name string) error {
	if name == "" {
		return nil
	}
	rows, err := s.Rows(ctx, "SELECT active_pid, wal_status FROM pg_replication_slots WHERE slot_name ="+client.QuoteLiteral(name))
	switch {
	case err != nil:
		return err
	case len(rows) == 0:
		return fmt.Errorf("replication slot %s does not exist yet", name)
	case rows[0][0] != "":
		return fmt.Errorf("replication slot %s is in use by upstream process %s; if that connection is dead, wal_sender_timeout will terminate it", name, strings.TrimSpace(rows[0][0]))
	case rows[0][1] == "lost":
		return fmt.Errorf("replication slot %s has lost its WAL and will be re-created", name)
	}
	return nil
}

// FirstMissingWAL returns the first WAL segment between two positions that is neither in the given
// set of available segments nor on the server, or "" if none is missing. Segments are identified by
// file name without the timeline.
func FirstMissingWAL(ctx context.Context, s *client.Session, geometry wal.Geometry, available map[string]bool, from, to pg.LSN) (string, error) {
	missing, err := MissingSegments(ctx, s, geometry, available, from, to)
	if len(missing) == 0 {
		return "", err
	}
	return geometry.FileName(0, missing[0])[8:], nil
}

// MissingSegments is like FirstMissingWAL, but returns the start of every missing segment.
func MissingSegments(ctx context.Context, s *client.Session, geometry wal.Geometry, available map[string]bool, from, to pg.LSN) ([]pg.LSN, error) {
	rows, err := s.Rows(ctx, "SELECT pg_ls_dir('pg_wal', true, false)")
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		if name := row[0]; len(name) == 24 {
			available[name[8:]] = true
		}
	}
	var missing []pg.LSN
	for at := from - from%pg.LSN(geometry.Segment); at < to; at += pg.LSN(geometry.Segment) {
		if !available[geometry.FileName(0, at)[8:]] {
			missing = append(missing, at)
		}
	}
	return missing, nil
}
