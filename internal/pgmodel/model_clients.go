package pgmodel

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// refusedRow is the outcome of a commit that the server rejected.
const refusedRow Outcome = outcomeRefused

// Connect implements Clients.
func (m *modelServers) Connect(session, node string, o SessionOptions) error {
	if err := m.admits(node, true); err != nil {
		return err
	}
	s, err := m.cluster.Connect("client", node)
	if err != nil {
		return err
	}
	if o.Level != "" {
		s.SetLevel(o.Level)
	}
	m.sessions[session] = s
	return nil
}

func (m *modelServers) session(name string) (*Session, error) {
	if s := m.sessions[name]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("unknown session %q", name)
}

// statement is a commit that a client has sent but the server has not started executing.
type statement struct {
	session *Session
	row     string
}

// Commit implements Clients. Any other event may happen before the server starts executing the
// statement.
func (m *modelServers) Commit(session, row string) error {
	s, err := m.session(session)
	if err != nil {
		return err
	}
	m.asked = append(m.asked, statement{s, row})
	m.answers[row] = Waiting
	if m.rand == nil {
		m.execute(0)
	}
	return nil
}

// execute makes the server start the i-th pending statement.
func (m *modelServers) execute(i int) {
	a := m.asked[i]
	m.asked = slices.Delete(m.asked, i, i+1)
	err := a.session.Insert(a.row)
	if err == nil {
		_, err = a.session.Commit()
	}
	switch {
	case err == nil:
		delete(m.answers, a.row)
	case a.session.Lost():
		m.answers[a.row] = Unknown
	default:
		m.answers[a.row] = refusedRow
	}
}

// Outcome implements Clients.
func (m *modelServers) Outcome(row string) Outcome {
	if answer, ok := m.answers[row]; ok {
		return answer
	}
	c, err := m.cluster.Commit(row)
	if err != nil {
		return "none"
	}
	return c.Outcome
}

// Cancel implements Clients.
func (m *modelServers) Cancel(session string) error { return m.signal(session, (*Session).Cancel) }

// Terminate implements Clients.
func (m *modelServers) Terminate(session string) error {
	return m.signal(session, (*Session).Terminate)
}

// signal signals a session's backend from another session on the same server.
func (m *modelServers) signal(session string, what func(*Session)) error {
	s, err := m.session(session)
	if err != nil {
		return err
	}
	return m.asSuperuser(s.p.s.Name, func() error { return m.onSession(session, what) })
}

// Disconnect implements Clients.
func (m *modelServers) Disconnect(session string) error {
	return m.onSession(session, (*Session).Close)
}

// GiveUp implements Clients.
func (m *modelServers) GiveUp(session string) error { return m.onSession(session, (*Session).GiveUp) }

func (m *modelServers) onSession(session string, what func(*Session)) error {
	s, err := m.session(session)
	if err == nil {
		what(s)
	}
	return err
}

// admits returns an error if the node would not accept a new connection.
func (m *modelServers) admits(node string, client bool) error {
	return locked(m.cluster, func() error {
		p := m.cluster.server(node).proc
		switch {
		case p == nil:
			return ErrRefused
		case p.postmaster.alive && p.postmaster.frozen:
			return ErrNoAnswer
		case !p.admits(), client && !p.postmaster.read.GateOpen:
			return ErrRefused
		}
		return nil
	})
}

// Rows implements Witness.
func (m *modelServers) Rows(node string) ([]string, error) {
	if err := m.admits(node, false); err != nil {
		return nil, err
	}
	var rows []string
	for _, c := range m.cluster.Ledger() {
		if m.cluster.Visible(node, c) {
			rows = append(rows, c.ID)
		}
	}
	slices.Sort(rows)
	return rows, nil
}

// Admits implements Witness.
func (m *modelServers) Admits(node string) error { return m.admits(node, true) }

// Receivers implements Witness.
func (m *modelServers) Receivers(node string) (int, error) {
	if err := m.admits(node, false); err != nil {
		return 0, err
	}
	if m.cluster.Server(node).Receiving {
		return 1, nil
	}
	return 0, nil
}

// Copies implements Witness.
func (m *modelServers) Copies(node string) (int, error) {
	if err := m.admits(node, false); err != nil {
		return 0, err
	}
	return locked(m.cluster, func() int { return m.cluster.server(node).proc.backups }), nil
}

// HasHistory implements Witness.
func (m *modelServers) HasHistory(node string, t pg.Timeline) (bool, error) {
	return locked(m.cluster, func() bool { return m.cluster.server(node).disk.hasHistory(t) }), nil
}

// Slot implements Witness.
func (m *modelServers) Slot(node, slot string) (string, error) {
	return locked(m.cluster, func() string {
		s := m.cluster.server(node).disk.slots[slot]
		switch {
		case s == nil:
			return "absent"
		case s.lost:
			return "lost"
		}
		return "held"
	}), nil
}
