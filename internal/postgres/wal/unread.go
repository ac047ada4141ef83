package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/pghad/pghad/pg"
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
// ANALYZE. It returns an error if the WAL cannot be read up to files.Limit.
//
// Unlike peeking into the slot, reading the WAL works for every output plugin, for a slot that is
// in use, and after the server has stopped.
func HasUnread(files Files, slot Slot) (bool, error) {
	end := files.Limit
	reader := &Reader{Geometry: files.Geometry, lineage: files.Lineage, Load: func(start pg.LSN) ([]byte, error) {
		return readIfExists(files.Path(start))
	}}
	changed := map[uint32]bool{}
	unread := false
	reached, err := reader.Scan(slot.Restart, func(r Record) bool {
		confirmed := r.Start < slot.Confirmed
		if done, ok := r.completion(); ok {
			committedInDatabase := done.committed && done.database == slot.Database
			mayHaveChanges := changed[done.xid] || done.compound
			unread = !confirmed && committedInDatabase && mayHaveChanges
			delete(changed, done.xid)
		} else if m, ok := r.message(); ok && m.prefix != selfCheckPrefix {
			unread = !confirmed && !m.transactional && m.database == slot.Database
			changed[r.xid] = changed[r.xid] || m.transactional
		} else if r.changesUserRow() {
			changed[r.xid] = true
		}
		return !unread && r.End < end
	})
	if err != nil || unread || reached >= end {
		return unread, err
	}
	// On a busy server, the end position can be a page boundary inside a record that is still being
	// written.
	if written, err := reader.writtenUpTo(reached, end); err != nil || written {
		return false, err
	}
	return false, fmt.Errorf("could not read the WAL between %s and %s", reached, end)
}

// writtenUpTo reports whether the record that starts at the first position extends past the second,
// and whether its pages have been written that far.
func (r *Reader) writtenUpTo(from, end pg.LSN) (bool, error) {
	nextPage := uint64(from) - uint64(from)%r.Geometry.Page + r.Geometry.Page
	for address := nextPage; address < uint64(end); address += r.Geometry.Page {
		if page, err := r.page(address); page == nil || remainder(page) <= r.Geometry.Page-r.Geometry.headerSize(address) {
			return false, err
		}
	}
	return uint64(end)%r.Geometry.Page == 0, nil
}

func readIfExists(path string) ([]byte, error) {
	data, err := os.ReadFile(path) //nolint:gosec // a file in the data directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}
