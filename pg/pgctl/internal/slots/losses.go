package slots

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/pg"
)

// Losses tracks the logical slots that a new primary had to re-create because they existed only on
// the former primary. The consumers of those slots miss any changes that they had not yet read. The
// zero value is ready to use.
type Losses struct {
	mu      sync.Mutex      // protects the fields below
	primary map[string]bool // slots that exist on the primary and must be absent on this standby
	losses  map[string]loss // slots that this server re-created as the primary
}

type loss struct {
	text string
	at   time.Time
}

// Expect records the slots that are requested on this server.
func (l *Losses) Expect(requested []pg.Slot) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, slot := range requested {
		if !slot.Logical() || !slot.Absent {
			continue
		}
		if l.primary == nil {
			l.primary = map[string]bool{}
			l.losses = map[string]loss{}
		}
		l.primary[slot.Name] = true
		delete(l.losses, slot.Name)
	}
}

// Created records that a slot was created. It returns a warning if the slot replaces one that was
// lost, and "" otherwise.
func (l *Losses) Created(name string, now time.Time) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.primary[name] {
		return ""
	}
	delete(l.primary, name)
	text := fmt.Sprintf("the consumer of replication slot %s may have missed changes: the slot existed only on the former primary and was re-created at %s. "+
		"Resynchronize the consumer's tables. PostgreSQL 17 and later can synchronize logical slots to replicas", name, now.UTC().Format(time.RFC3339))
	l.losses[name] = loss{text, now}
	return text
}

// Warnings returns the warnings for the slots that this primary re-created in the last week, sorted
// by slot name.
func (l *Losses) Warnings(now time.Time) (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(l.losses)) {
		if loss := l.losses[name]; now.Sub(loss.at) < 7*24*time.Hour {
			texts = append(texts, loss.text)
		}
	}
	return texts
}
