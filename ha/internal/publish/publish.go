// Package publish decides what a node writes to the store about itself, what the leader writes
// about the cluster, and when. It performs no I/O: the same state and view always give the same
// plan. Package ha commits the plans.
//
// A record is written:
//
//   - immediately if other nodes are waiting for the change, such as a new role, promised term,
//     question or answer;
//   - at most once per Timing.Observe if its content has changed, clients have committed, or WAL
//     positions have moved significantly;
//   - once per ten lease renewals if positions have moved only slightly, as on an idle server.
//     Every write occupies space in the store until it is compacted.
//
// The member record of a serving primary is written together with the cluster's records, unless
// other nodes are waiting for it.
package publish

import (
	"reflect"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// View is the input of the decision.
type View struct {
	Now    time.Time // for measuring durations
	Wall   time.Time // for timestamps in records
	Timing timing.Timing

	Name    string
	Session dcs.SessionID // the session that owns the member record, or "" if there is none
	Records stored.Cluster
	Server  pg.Status
	Data    role.Data
	Own     stored.Member // the member record, except for the fields derived from Server and Data
	Slots   []pg.Slot     // the configured permanent slots
	Leads   bool          // the node is the leader
	Serves  bool          // the leader's server serves clients although it does not report its status
	Delayed bool          // the standby delays replay because of recovery_min_apply_delay
	Busy    bool          // the node is starting a copy, which blocks further updates
}

// State is what a node remembers about its writes and observations. It is lost when the agent
// restarts.
type State struct {
	member, cluster written
	newer           bool // members/<host> was written since the last read, so its revision is unknown
	waits           waits
	sightings       sightings
	flushed         walSamples // this server's WAL positions while it is the primary
	received        walSamples // the same while it is a standby
	writes          uint64     // the last value of pg.Status.Writes
	clientWAL       pg.LSN     // the flush position when that value appeared
	replayed        unchanged  // the highest replay position of the standbys
	slowCommit      time.Time  // when a commit was last seen waiting in two observations
	waitingCommit   unchanged  // pg.Status.WaitingCommit

	revisions map[string]unchanged // the revisions of the other nodes' records
}

// Plan is a transaction that is due.
type Plan struct {
	Why    string // "" if nothing is due
	Effect string // the name of the crash point; "" for a member record
	Txn    dcs.Txn

	LostSlots []string // nodes whose replication slot was just found to have lost WAL
	Ignored   string   // a switchover request that the transaction deletes without executing it

	member, cluster written
}

// Written records that a plan was committed.
func (s *State) Written(p Plan) {
	if p.member.content != nil {
		s.member = p.member
		s.newer = true
	}
	if p.cluster.content != nil {
		s.cluster = p.cluster
	}
}

// written describes a past or proposed write.
type written struct {
	content content
	lsn     pg.LSN
	at      time.Time
	readers []dcs.SessionID // for `status`: the sessions of the nodes that had a record
}

// content is the content of a write, without the fields that change with every write.
type content interface {
	stable() any // also omits WAL positions
}

// smallMove is the distance, in bytes, that WAL positions may move on an idle server.
const smallMove = 64 << 10

// outdated returns the reason to replace w with next, or "" if no write is due yet. The every
// argument is the minimum interval between writes.
func (w written) outdated(next written, every time.Duration, t timing.Timing) string {
	passed := next.at.Sub(w.at)
	switch {
	case w.content == nil:
		return "nothing was written yet"
	case passed < every || reflect.DeepEqual(w.content, next.content):
		return ""
	case !reflect.DeepEqual(w.content.stable(), next.content.stable()):
		return "changed"
	case max(w.lsn, next.lsn)-min(w.lsn, next.lsn) >= smallMove:
		return "positions have moved"
	case passed >= 10*t.RenewEvery:
		return "positions have moved a little"
	default:
		return ""
	}
}
