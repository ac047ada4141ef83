package stored

import (
	"cmp"
	"fmt"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Committed is a committed position: the end of a WAL record that every automatic election
// preserves or, in async mode, reports as lost.
type Committed struct {
	Term     uint64      `json:"term,omitempty"` // the term that wrote the record; 0 in a standby cluster
	Position pg.Position `json:"position"`
}

// Peak is the highest WAL position that a standby leader has had, and the copy that had it.
type Peak struct {
	Member   quorum.Member `json:"member"`
	Position pg.Position   `json:"position"`
}

// Stray is the value of the lock `strays/<host>`. It identifies an agent that uses this store
// although its data belongs to another cluster, or to a copy of this cluster that has diverged. Such
// an agent writes nothing else.
type Stray struct {
	Node    string `json:"-"` // the node name, taken from the key
	Format  int    `json:"format"`
	Place   string `json:"place,omitempty"` // see Member
	ConnURL string `json:"conn_url,omitempty"`
	Why     string `json:"why"` // why the node refuses the records, and how to fix that
}

// String describes the problem and how to fix it.
func (s Stray) String() string {
	return fmt.Sprintf("stray node %s on %s is ignored; it reports: %s", s.Node, cmp.Or(s.Place, s.ConnURL, "an unknown host"), s.Why)
}
