package pgmodel

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/pghad/pghad/pg"
)

// Outcome is the result of a commit from the client's point of view.
type Outcome string

const (
	Waiting Outcome = "waiting" // the client has not received a response yet
	Acked   Outcome = "acked"
	// Cancelled means that the client received success with a warning that the commit may not have
	// been replicated. Treat it as an unknown outcome (rule P1 in the package documentation).
	Cancelled Outcome = "cancelled"
	Unknown   Outcome = "unknown" // the connection was lost
)

// Commit is an entry in the ledger. It records one transaction that a client tried to commit.
type Commit struct {
	ID       string
	Client   string
	Node     string
	Timeline pg.Timeline
	Record   RecordID
	End      pg.LSN
	Level    Level
	Outcome  Outcome
	Asked    uint64   // step at which the client sent the commit
	Answered uint64   // step at which the client got the outcome; 0 while waiting
	Released []string // names of the walsenders whose reply released it
}

// ErrRefused indicates that the server rejected a connection or a statement.
var ErrRefused = errors.New("refused")

// Session is a client connection to one server. It never reconnects to another server.
type Session struct {
	p      *process
	label  string
	client string
	frozen bool
	level  Level

	rows          []string // inserted but not yet committed
	record        *Record  // WAL record of the commit in progress
	commit        *Commit
	released      bool // the wait for standbys is over, so the backend may respond
	lost          bool // the client has lost its connection
	pendingSignal signal
}

// signal is a signal sent to a backend. A frozen backend handles it when it resumes.
type signal int

const (
	signalNone signal = iota
	signalCancel
	signalTerminate
)

// Connect opens a client session on a node. If the node is unreachable or its postmaster is frozen,
// a real client would hang, but Connect returns ErrRefused.
func (c *Cluster) Connect(client, node string) (*Session, error) {
	var session *Session
	s := c.server(node)
	err := c.doOn(s, client, " connects to "+node, func() error {
		switch {
		case s == nil:
			return fmt.Errorf("could not connect to %s: unknown node", node)
		case !c.reachable(client, node):
			return fmt.Errorf("could not connect to %s: %w: node is unreachable", node, ErrRefused)
		case s.proc == nil || !s.proc.admits():
			return fmt.Errorf("could not connect to %s: %w: server is not accepting connections", node, ErrRefused)
		case !s.proc.postmaster.read.GateOpen:
			return fmt.Errorf("could not connect to %s: %w: client access is disabled", node, ErrRefused)
		}
		c.clients++
		session = &Session{p: s.proc, label: "session " + strconv.Itoa(c.clients), client: client, level: c.cfg.Level}
		s.proc.sessions = append(s.proc.sessions, session)
		return nil
	})
	return session, err
}

// do runs one step of the session. The step affects only the session's own server; other servers
// see its consequences through later events.
func (s *Session) do(what string, change func() error) error {
	return s.p.s.c.doOn(s.p.s, s.label, what, change)
}

// SetLevel sets synchronous_commit for the session (rule P5 in the package documentation).
func (s *Session) SetLevel(l Level) {
	_ = s.do(" sets synchronous_commit", func() error { s.level = l; return nil })
}

// Begin starts a transaction and discards any uncommitted rows.
func (s *Session) Begin() error {
	return s.do(" begins", func() error { s.rows = nil; return s.usable() })
}

// Insert adds a row to the transaction. The id should be unique across all commits.
func (s *Session) Insert(id string) error {
	return s.do(" inserts "+id, func() error {
		if err := s.usable(); err != nil {
			return err
		}
		if !s.p.writable() {
			return fmt.Errorf("could not insert on %s: %w: server is in recovery or shutting down", s.p.s.Name, ErrRefused)
		}
		s.rows = append(s.rows, id)
		return nil
	})
}

// Commit starts committing the inserted rows and returns the ledger entry. It does not wait: later
// events determine the outcome.
func (s *Session) Commit() (Commit, error) {
	var row Commit
	err := s.do(" commits", func() error {
		if err := s.usable(); err != nil {
			return err
		}
		if len(s.rows) == 0 || !s.p.writable() {
			return fmt.Errorf("could not commit on %s: %w: nothing was inserted", s.p.s.Name, ErrRefused)
		}
		c := s.p.s.c
		s.record, s.released = s.p.insert(KindCommit, s.rows), false
		s.p.hidden = append(s.p.hidden, s.record)
		s.commit = &Commit{
			ID: s.rows[0], Client: s.client, Node: s.p.s.Name, Timeline: s.record.Timeline, Record: s.record.ID, End: s.record.End,
			Level: s.level, Outcome: Waiting, Asked: c.steps + 1,
		}
		s.rows = nil
		c.ledger = append(c.ledger, s.commit)
		row = *s.commit
		return nil
	})
	return row, err
}

func (s *Session) usable() error {
	switch {
	case s.lost:
		return fmt.Errorf("%s on %s: %w: connection lost", s.label, s.p.s.Name, ErrRefused)
	case s.commit != nil:
		return fmt.Errorf("%s on %s: %w: a commit is in progress", s.label, s.p.s.Name, ErrRefused)
	}
	return nil
}

// Lost reports whether the client has lost its connection.
func (s *Session) Lost() bool { return locked(s.p.s.c, func() bool { return s.lost }) }

// Busy reports whether a commit is in progress.
func (s *Session) Busy() bool { return locked(s.p.s.c, func() bool { return s.commit != nil }) }

// Name returns the process name under which the session's backend appears in events.
func (s *Session) Name() string { return s.label }

// Cancel sends a cancel request. If a commit is waiting for standbys, the client then receives
// success with a warning (rule P1 in the package documentation).
func (s *Session) Cancel() {
	_ = s.do(" is cancelled", func() error { s.sendSignal(signalCancel); return nil })
}

// Terminate models pg_terminate_backend. It does not roll back a commit in progress (rule P2 in the
// package documentation).
func (s *Session) Terminate() {
	_ = s.do(" is terminated", func() error { s.sendSignal(signalTerminate); return nil })
}

// Close closes the client's connection. A backend with a commit in progress does not notice. It
// keeps waiting, and the row stays invisible until the wait ends.
func (s *Session) Close() {
	_ = s.do(" ends", func() error {
		if s.lost {
			return nil
		}
		s.lost, s.rows = true, nil
		if s.commit == nil {
			s.p.removeSession(s)
			return nil
		}
		s.answer(Unknown)
		return nil
	})
}

// GiveUp sends a cancel request and closes the connection, as pgx and other drivers do when the
// caller's context expires. The commit becomes visible even though no standby has it, and the
// client never learns the outcome (rule P1 in the package documentation).
func (s *Session) GiveUp() {
	s.Close()
	s.Cancel()
}

// sendSignal sends a signal to the backend.
func (s *Session) sendSignal(what signal) {
	s.pendingSignal = max(s.pendingSignal, what)
	if !s.frozen {
		s.handleSignal()
	}
}

// handleSignal processes the pending signal.
func (s *Session) handleSignal() {
	what := s.pendingSignal
	s.pendingSignal = signalNone
	switch {
	case !slices.Contains(s.p.sessions, s):
	case what == signalTerminate:
		s.lose()
		s.p.removeSession(s)
	case what == signalCancel && s.waits() && !s.released && !s.p.s.c.without(RuleCancelSaysSuccess):
		s.finish(Cancelled)
	}
}

// waits reports whether the commit is flushed locally and is waiting for standbys.
func (s *Session) waits() bool {
	return s.commit != nil && s.record.End <= s.p.flushed() && s.p.sync.waitsFor(s)
}

// waitsFor reports whether the session's commit still has to wait for standbys.
func (s *syncRep) waitsFor(session *Session) bool {
	p := session.p
	local := session.level == LevelLocal && !p.s.c.without(RuleLevelOfSession)
	defined := s.defined
	if p.s.c.without(RuleCheckpointerAdopts) {
		defined = !p.postmaster.read.Sync.Empty()
	}
	return !local && defined && session.record.End > s.releasedFor(session)
}

func (s *Session) events(a *eventCollector) {
	if s.frozen {
		return
	}
	a.may(!s.p.postmaster.alive && !s.released, s.label, "exit", func() {
		s.lose()
		s.p.removeSession(s)
	})
	a.may(s.pendingSignal != signalNone, s.label, "signal", s.handleSignal)
	flushed := s.commit != nil && (s.record.End <= s.p.flushed() || s.p.s.c.without(RuleFlushBeforeAnswer))
	done := flushed && (s.released || !s.p.sync.waitsFor(s))
	if s.lost { // there is no client left to respond to
		a.may(done, s.label, "finish", func() { s.finish(Acked) })
		return
	}
	a.may(done, s.label, actionAcknowledge, func() { s.finish(Acked) })
}

// finish responds to the client and makes the commit visible to other sessions.
func (s *Session) finish(o Outcome) {
	s.answer(o)
	s.show()
	if s.lost {
		s.p.removeSession(s)
	}
}

// answer records the outcome for the client, unless the client already has one.
func (s *Session) answer(o Outcome) {
	if s.commit.Outcome == Waiting {
		s.commit.Outcome, s.commit.Answered = o, s.p.s.c.steps+1
	}
}

func (s *Session) show() {
	s.p.hidden = slices.DeleteFunc(slices.Clone(s.p.hidden), func(r *Record) bool { return r == s.record })
	s.commit, s.record, s.released = nil, nil, false
}

// lose handles the backend's exit. The client gets no response, but a durable commit stays
// committed.
func (s *Session) lose() {
	s.lost, s.rows = true, nil
	switch {
	case s.commit == nil:
	case s.p.s.c.without(RuleTerminatedIsCommitted):
		s.answer(Unknown)
		s.commit, s.record, s.released = nil, nil, false
	default:
		s.answer(Unknown)
		s.show()
	}
}
