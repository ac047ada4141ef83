package pgmodel

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Server is the true state of a server, including facts that a real observer could not obtain.
type Server struct {
	Node       string
	Process    pg.Process
	Role       pg.Role // unknown while the server is down or recovery is not consistent
	Promoting  bool
	Writable   bool // sessions can commit, regardless of client access
	GateOpen   bool // the postmaster's loaded configuration allows client connections
	Suspended  bool // its processes are paused; see Controller.Suspend
	NoSessions bool // see pg.Status.NoSessions
	LowLimit   bool // see pg.Status.LowLimits
	RoleLocked bool // see Cluster.LockRole
	Generation uint64
	Signal     bool // standby.signal exists, so the server would restart as a standby

	// Held is the end of the durable WAL, including any trailing partial record.
	Held      pg.Position
	Replayed  pg.LSN // replay position of a standby
	OldestWAL pg.LSN // the start of the WAL that the server can send
	Data      bool   // the data directory is complete
	Unclean   bool   // the data comes from a primary that has not shut down cleanly
	Corrupt   bool   // the data is damaged, so the server cannot start
	Kept      bool   // a previous data directory is retained; see pg.Controller.CloneBeside

	Receiver  string // node that the walreceiver streams from, or ""
	Receiving bool   // a walreceiver exists, even if it is still connecting
	Upstream  string // host that the walreceiver is connecting to or streaming from
	Startup   string // wait event of the startup process
	Setting   pg.SyncSetting
	Commits   bool   // the checkpointer has loaded a non-empty setting, so commits wait
	Refusal   string // human-readable reason why the last walreceiver could not stream

	Origin string   // node that the data was cloned from, or ""
	Slots  []string // physical replication slots, sorted
}

// Server returns the true state of a node's server, or the zero value for an unknown node.
func (c *Cluster) Server(node string) Server {
	return locked(c, func() Server {
		s := c.server(node)
		if s == nil {
			return Server{}
		}
		return s.truth()
	})
}

func (s *server) truth() Server {
	w := &s.disk.wal
	t := Server{
		Node: s.Name, Process: s.ended, Role: pg.RoleUnknown, Generation: s.generation, Refusal: s.refusal,
		Origin: s.origin, Slots: s.disk.slotNames(),
		Held: pg.Position{Timeline: w.timelineAt(w.durable), LSN: w.durable}, Data: s.disk.complete() == nil,
		Corrupt: s.disk.damaged, OldestWAL: w.from, Kept: s.disk.kept != nil, Signal: s.disk.signal,
	}
	t.Unclean = s.disk.control.State == stateProduction
	p := s.proc
	if p == nil {
		return t
	}
	t.Process = s.status(nil).Process
	t.Writable, t.GateOpen = p.writable(), p.postmaster.read.GateOpen
	t.Suspended, t.NoSessions = p.suspended(), p.sessionless()
	t.Setting, t.Commits, t.Replayed = p.postmaster.read.Sync, p.sync.defined, p.replayed
	t.LowLimit = s.lowLimit
	t.RoleLocked = p.roleIsLocked()
	t.Promoting = p.phase == phasePromoting || p.startup != nil && p.startup.promote
	switch p.phase {
	case phasePrimary:
		t.Role = pg.RolePrimary
	case phaseStandby, phasePromoting:
		t.Role = pg.RoleStandby
	case phaseStarting:
	}
	if p.startup != nil {
		t.Startup = p.startup.wait(p)
	}
	if r := p.receiver; r != nil {
		t.Receiving, t.Upstream = true, r.up.Host
		if r.state == receiverStreaming && r.conn.sender != nil {
			t.Receiver = r.conn.to
		}
	}
	return t
}

// Log returns the IDs of all durable WAL records of a server, including everything that it has ever
// replayed.
func (c *Cluster) Log(node string) []RecordID {
	return locked(c, func() []RecordID {
		s := c.server(node)
		if s == nil {
			return nil
		}
		n := s.disk.wal.after(s.disk.wal.durable)
		ids := make([]RecordID, n)
		for i, r := range s.disk.wal.records[:n] {
			ids[i] = r.ID
		}
		return ids
	})
}

// Contains reports whether a server has durably stored a commit. A different record at the same LSN
// does not count.
func (c *Cluster) Contains(node string, commit Commit) bool {
	record, end := commit.Record, commit.End // hot path: avoid capturing the whole struct in the closure
	return locked(c, func() bool {
		s := c.server(node)
		return s != nil && s.holds(record, end)
	})
}

// Keeps is like Contains, but checks the node's retained data directory.
func (c *Cluster) Keeps(node string, commit Commit) bool {
	return locked(c, func() bool {
		s := c.server(node)
		return s != nil && s.disk.kept != nil && s.disk.kept.wal.holds(commit.Record, commit.End)
	})
}

func (s *server) holds(id RecordID, end pg.LSN) bool { return s.disk.wal.holds(id, end) }

func (w *wal) holds(id RecordID, end pg.LSN) bool {
	i := w.after(end - 1)
	return end <= w.durable && i < len(w.records) && w.records[i].ID == id
}

// Visible reports whether a commit is currently visible to sessions on a node.
func (c *Cluster) Visible(node string, commit Commit) bool {
	return locked(c, func() bool {
		s := c.server(node)
		if s == nil || s.proc == nil || !s.holds(commit.Record, commit.End) {
			return false
		}
		if s.proc.phase == phasePrimary {
			return c.without(RuleWaitingIsHidden) || !slices.ContainsFunc(s.proc.hidden, func(r *Record) bool { return r.ID == commit.Record })
		}
		return s.proc.phase != phaseStarting && !s.proc.awaitsSnapshot() && s.proc.replayed >= commit.End
	})
}

// Ledger returns all commits that clients have attempted, in order.
func (c *Cluster) Ledger() []Commit { return c.LedgerFrom(0) }

// LedgerFrom returns the ledger starting at the given index.
func (c *Cluster) LedgerFrom(row int) []Commit {
	return locked(c, func() []Commit {
		asked := c.ledger[min(row, len(c.ledger)):]
		rows := make([]Commit, 0, len(asked))
		for _, commit := range asked {
			rows = append(rows, *commit)
		}
		return rows
	})
}

// Commit returns the first ledger entry with the given ID.
func (c *Cluster) Commit(id string) (Commit, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, row := range c.ledger {
		if row.ID == id {
			return *row, nil
		}
	}
	return Commit{}, fmt.Errorf("no commit with ID %q", id)
}

// Steps returns the number of events, effects, and faults so far.
func (c *Cluster) Steps() uint64 { return locked(c, func() uint64 { return c.steps }) }
