package pg

import (
	"fmt"
	"strings"
)

// Slot describes a replication slot that a server should have. Advance is the LSN to which the slot
// may be advanced while it is inactive; zero leaves the slot where it is.
type Slot struct {
	Name    string
	Advance LSN
	// Plugin, if set, makes this a logical slot in Database. Only a primary can create a logical
	// slot.
	Plugin   string
	Database string
	// Absent means that the slot must not exist. For example, a logical slot on a standby would
	// retain WAL forever. The slot is not dropped while it is in use, or if the server synchronizes
	// it from the primary (sync_replication_slots, PostgreSQL 17 and later).
	Absent bool
}

// ArchiveSlot is the name of the physical slot that retains WAL that the primary has not archived
// yet. It exists on the primary and on every standby, so that a promoted standby can archive that
// WAL. A controller with archiving enabled maintains the slot on the primary and reports its
// position in Status.SlotsFrom. Standbys receive that position through EnsureSlots.
const ArchiveSlot = "pghad__archive"

// Logical reports whether s is a logical slot.
func (s Slot) Logical() bool { return s.Plugin != "" }

// ParseSlot parses the definition of the named slot, which is either "physical" or "logical
// DATABASE PLUGIN".
func ParseSlot(name, text string) (Slot, error) {
	if name == "" || len(name) > 63 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" {
		return Slot{}, fmt.Errorf("invalid replication slot name %q: must be 1 to 63 characters from a-z, 0-9 and _", name)
	}
	words := strings.Fields(text)
	switch {
	case len(words) == 1 && words[0] == "physical":
		return Slot{Name: name}, nil
	case len(words) == 3 && words[0] == "logical":
		return Slot{Name: name, Database: words[1], Plugin: words[2]}, nil
	}
	return Slot{}, fmt.Errorf("invalid definition of replication slot %s: %q; use physical, or logical DATABASE PLUGIN", name, text)
}
