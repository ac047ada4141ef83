package follow

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// Tail measures for how long a node of a standby cluster has received WAL that its committed position
// does not cover. That is normally about one lease. The position stands still while WAL keeps
// arriving without the agent or the store, and while the source server is a standby.
type Tail struct {
	known     bool // the position has advanced or covered all WAL since the agent started
	length    time.Duration
	committed pg.Position
	observed  time.Time
	streamed  bool
}

// Note processes an observation of the server.
func (t *Tail) Note(now time.Time, server pg.Status, committed pg.Position) {
	advanced := !t.observed.IsZero() && committed != t.committed
	coversAllWAL := server.Streams() && committed.Covers(server.Held())
	switch {
	case advanced || coversAllWAL:
		t.known = true
		t.length = 0
	case t.streamed && server.Streams():
		t.length += now.Sub(t.observed)
	}
	t.committed = committed
	t.observed = now
	t.streamed = server.Streams()
}

// Recent reports whether the WAL above the committed position is known to be so recent that a
// failover of the source may have discarded it.
func (t *Tail) Recent(lease time.Duration) bool { return t.known && t.length <= 2*lease }
