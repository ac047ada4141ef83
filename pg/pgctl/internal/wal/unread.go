package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
)

// Slot is the position of a logical replication slot.
type Slot struct {
	Database           uint32
	Restart, Confirmed pg.LSN
}

// selfCheckPrefix is the prefix of the messages that the controller's health check writes.
const selfCheckPrefix = "pghad"

// HasUnread reports whether the WAL of a primary contains a change that the slot's consumer has not
// confirmed. It ignores other databases and transactions that changed only system catalogs, such as
// ANALYZE. It returns an error if the WAL cannot be read up to the given end position.
//
// Unlike peeking into the slot, reading the WAL works for every output plugin, for a slot that is
// in use, and after the server has stopped.
func HasUnread(dataDir string, geometry datadir.Geometry, slot Slot, end pg.Position) (bool, error) {
	directory := filepath.Join(dataDir, "pg_wal")
	lineage := datadir.LineageOf(directory, end.Timeline)
	reader := &Reader{Geometry: geometry, Load: func(start pg.LSN) ([]byte, error) {
		timeline := lineage.Owner(start + pg.LSN(geometry.Segment))
		return readIfExists(filepath.Join(directory, geometry.FileName(timeline, start)))
	}}
	changed, unread := map[uint32]bool{}, false
	reached, err := reader.Scan(slot.Restart, func(r Record) bool {
		confirmed := r.Start < slot.Confirmed
		if done, ok := r.completion(); ok {
			unread = !confirmed && done.committed && done.database == slot.Database && (changed[done.xid] || done.compound)
			delete(changed, done.xid)
		} else if m, ok := r.message(); ok && m.prefix != selfCheckPrefix {
			unread = !confirmed && !m.transactional && m.database == slot.Database
			changed[r.xid] = changed[r.xid] || m.transactional
		} else if r.changesUserRow() {
			changed[r.xid] = true
		}
		return !unread && r.End < end.LSN
	})
	// On a busy server, the end position can be a page boundary inside a record that is still being
	// written.
	if err == nil && !unread && reached < end.LSN && !reader.writtenUpTo(reached, end.LSN) {
		err = fmt.Errorf("could not read the WAL between %s and %s", reached, end.LSN)
	}
	return unread, err
}

// writtenUpTo reports whether the record that starts at the first position extends past the second,
// and whether its pages have been written that far.
func (r *Reader) writtenUpTo(from, end pg.LSN) bool {
	for address := uint64(from) - uint64(from)%r.Geometry.Page + r.Geometry.Page; address < uint64(end); address += r.Geometry.Page {
		if page, err := r.page(address); err != nil || page == nil || remainder(page) <= r.Geometry.Page-r.headerSize(address) {
			return false
		}
	}
	return uint64(end)%r.Geometry.Page == 0
}

func readIfExists(path string) ([]byte, error) {
	data, err := os.ReadFile(path) //nolint:gosec // a file in the data directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}
