package localstate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/pg"
)

// LocalState is what a node must not forget. It is kept outside the data
// directory, so that no rewind or copy touches it, and is durable before the
// node acts on it.
type LocalState struct {
	Format   int    `json:"format"`
	SystemID string `json:"system_id,omitempty"` // the cluster that the node belongs to

	// Incarnation names this life of the data. A node without a state file, or
	// freshly cloned, begins a new one.
	Incarnation string `json:"incarnation,omitempty"`
	// Origin is the first incarnation that was kept here. It stays, and tells this
	// agent from another one that was started under its name.
	Origin string `json:"origin,omitempty"`

	// Pledge is the highest term that the node has promised: it streams from no
	// primary of an older term.
	Pledge      uint64 `json:"pledge"`
	PledgeNonce string `json:"pledge_nonce,omitempty"`
	// PledgeOwn: the node has chosen the number for a transaction of its own, and
	// no other node knows it until that has taken effect. It could land only until
	// the store shows an election above PledgeAfter, which the node is bound to in
	// any case.
	PledgeOwn   bool   `json:"pledge_own,omitempty"`
	PledgeAfter uint64 `json:"pledge_after,omitempty"`

	// SeenTerm and SeenQuorum are the highest that the node has read. A store
	// that shows less, or the same number with another nonce, is not obeyed.
	SeenTerm        uint64 `json:"seen_term,omitempty"`
	SeenTermNonce   string `json:"seen_term_nonce,omitempty"`
	SeenQuorum      uint64 `json:"seen_quorum,omitempty"`
	SeenQuorumNonce string `json:"seen_quorum_nonce,omitempty"`

	// Remembered are the records as the node has read them last, as JSON of
	// record.Remembered: what they can be rebuilt from, see admin.Operator.ProposeRecords.
	Remembered string `json:"remembered,omitempty"`

	// Published is the highest position that the node has voted with, or the first that
	// it was seen to hold as a member on a newer timeline. Data that is found behind it
	// has been rolled back: a new incarnation.
	Published pg.Position `json:"published"`

	// Boot and Files say where the server was found last. Doubt says why its data may lack
	// what it had flushed, "" if it does not: its vote does not decide an election alone. All are ""
	// in the state of earlier versions.
	Boot  string `json:"boot,omitempty"`
	Files string `json:"files,omitempty"`
	Doubt string `json:"doubt,omitempty"`

	// Crashed is set from a crash of the primary until its WAL has been compared with that of the
	// other nodes. Its timeline is the one that the primary was writing. Its LSN is zero, unless a
	// standby was found to hold more WAL than the primary; then it is that standby's position.
	Crashed pg.Position `json:"crashed,omitzero"`

	// Ahead means that this standby was found to hold more WAL than its primary on the same
	// timeline. The data is kept as it is until an operator reinitializes or promotes the node.
	Ahead bool `json:"ahead,omitempty"`

	// Copying is set while a rewind or clone may have changed the data: its end
	// is not known yet. Floor is the position below which the node does not
	// count, zero once it is passed. FloorTerm is the term of the primary that
	// was copied: what the copy holds beyond the floor was streamed in it.
	Copying   bool        `json:"copying,omitempty"`
	Floor     pg.Position `json:"floor"`
	FloorTerm uint64      `json:"floor_term,omitempty"`

	// Strayed is a timeline that the data may be on and the cluster is not: the server was
	// promoted by hand, or by a node that obeyed a stale store. Another node's promotion may
	// have taken the same number, or take it yet, and nothing in the data tells the two
	// apart. Zero once the data is replaced.
	Strayed pg.Timeline `json:"strayed,omitempty"`

	// Aside says which data this incarnation votes with while two lie beside each
	// other: a copy in the data directory and, kept, what was there before it. As long
	// as it is "vote" it is the kept one, if there is one; Floor and FloorTerm are then
	// those of the copy, zero while it is not complete.
	Aside rejoin.Aside `json:"aside,omitempty"`

	// Office is the holding of `leader` under which this node's server serves, or
	// served last. By it an agent that was restarted knows its own.
	Office OfficeMark `json:"office,omitzero"`

	// Promising is the longest follower lease that this node may have granted,
	// zero if there can be none: a restart waits it out. Nanoseconds.
	Promising time.Duration `json:"promising,omitempty"`

	// Maintenance is what the store said last.
	Maintenance bool `json:"maintenance,omitempty"`

	// Restart is the scheduled restart of the server, zero for none.
	Restart record.ScheduledRestart `json:"restart,omitzero"`

	// Creating is set from before initdb until the cluster's records exist: the
	// data holds nothing that anybody has been told about.
	Creating bool `json:"creating,omitempty"`
}

// OfficeMark names one holding of `leader`: no other one has the same token and
// nonce.
type OfficeMark struct {
	Term  uint64       `json:"term"`
	Nonce string       `json:"nonce"`
	Token dcs.Revision `json:"token"`
}

// Member is the life that the state describes, of node name.
func (s LocalState) Member(name string) quorum.Member {
	return quorum.Member{Node: name, Incarnation: s.Incarnation}
}

// Begin makes the data another incarnation, which has promised the newest election that the
// store shows. It may be on a timeline that the cluster has not begun (0: it is not).
func (s *LocalState) Begin(incarnation string, strayed pg.Timeline, newest record.FailoverState) {
	s.Incarnation, s.Published, s.Strayed = incarnation, pg.Position{}, max(s.Strayed, strayed)
	if newest.ID > s.Pledge {
		s.Bind(newest.ID, newest.Nonce)
	}
}

// Learn keeps the highest term and quorum version that the store shows, and text of its records
// if they have changed.
func (s *LocalState) Learn(name string, now record.Cluster, text string) {
	state, recorded := now.Failover.Value, now.Quorum.Value
	if text != "" {
		s.Remembered = text
	}
	if state.ID > s.SeenTerm {
		s.SeenTerm, s.SeenTermNonce = state.ID, state.Nonce
	}
	if recorded.Version > s.SeenQuorum {
		s.SeenQuorum, s.SeenQuorumNonce = recorded.Version, recorded.Nonce
	}
	// An incarnation that is recorded has created the cluster, also if the reply to
	// that never came: its data is no longer a draft.
	if s.Creating && recorded.InD(s.Member(name)) {
		s.Creating, s.SystemID = false, now.Initialize.Value
	}
}

// Bind raises the promised term to an election that the store shows.
func (s *LocalState) Bind(id uint64, nonce string) {
	s.Pledge, s.PledgeNonce, s.PledgeOwn, s.PledgeAfter = id, nonce, false, 0
}

// BindOwn raises the promised term to a number for a transaction of this node's
// own, which is guarded by the election after.
func (s *LocalState) BindOwn(id uint64, nonce string, after uint64) {
	if !s.PledgeOwn {
		after = max(after, s.Pledge)
	}
	s.Pledge, s.PledgeNonce, s.PledgeOwn, s.PledgeAfter = id, nonce, true, max(after, s.PledgeAfter)
}

// Bars reports whether the promised term keeps the node from an election that the
// store shows. A number of its own does not when there is a newer election than
// the one that it was made up after: its transaction is guarded by that one, and
// can no longer land.
func (s LocalState) Bars(id uint64, nonce string) bool {
	if s.Pledge == id && s.PledgeNonce == nonce {
		return false
	}
	if s.PledgeOwn {
		return id <= s.PledgeAfter
	}
	return id <= s.Pledge
}

// Misses reports whether a recorded quorum is older than one that the node has read, or
// another one of that number.
func (s LocalState) Misses(q record.Quorum) bool {
	return q.Version < s.SeenQuorum || q.Version == s.SeenQuorum && q.Nonce != s.SeenQuorumNonce
}

// BelowFloor reports whether the node does not count yet.
func (s LocalState) BelowFloor() bool { return s.Copying || s.Floor != (pg.Position{}) }

// Disk keeps a LocalState. Save returns when the state is durable; a crash in
// the middle leaves the old one.
type Disk interface {
	Load() (LocalState, error) // the zero state if none was ever saved
	Save(state LocalState) error
}

// Memory is a LocalState with its Disk. It is not safe for use by several
// goroutines at once.
type Memory struct {
	disk   Disk
	state  LocalState
	unsure bool // a write has failed: the disk may hold another state
}

// OpenMemory loads the state.
func OpenMemory(disk Disk) (*Memory, error) {
	state, err := disk.Load()
	if err != nil {
		return nil, fmt.Errorf("local state: %w", err)
	}
	return &Memory{disk: disk, state: state}, nil
}

// State returns a copy.
func (m *Memory) State() LocalState { return m.state }

// Update changes the state and makes it durable. On an error the state in
// memory is the old one: the caller must not act on the new one.
func (m *Memory) Update(change func(*LocalState)) error {
	next := m.state
	change(&next)
	if next == m.state && !m.unsure {
		return nil
	}
	if next.Origin == "" {
		next.Origin = cmp.Or(m.state.Incarnation, next.Incarnation)
	}
	lowered := next.Pledge < m.state.Pledge && (!m.state.PledgeOwn || next.Pledge <= m.state.PledgeAfter)
	if lowered || next.SeenTerm < m.state.SeenTerm {
		return fmt.Errorf("local state: a promised term or a term seen cannot be lowered: %d to %d, %d to %d",
			m.state.Pledge, next.Pledge, m.state.SeenTerm, next.SeenTerm)
	}
	if err := m.disk.Save(next); err != nil {
		m.unsure = true
		return fmt.Errorf("%w: %w", ErrNotSaved, err)
	}
	m.state, m.unsure = next, false
	return nil
}

// Pledge binds the node to a term or an election that the store shows, durably: a
// node promises a primary's term before it follows that primary, and from then on
// votes in no older election and follows no older primary. ErrPledged if the node
// is bound to a newer one, or to another one of that number; nothing is changed
// then.
func (m *Memory) Pledge(id uint64, nonce string) error {
	if m.state.Bars(id, nonce) {
		return fmt.Errorf("%w: this node has promised term %d", ErrPledged, m.state.Pledge)
	}
	return m.Update(func(s *LocalState) { s.Bind(id, nonce) })
}

// ErrNotSaved says that the disk does not take the state. Nothing has changed in memory.
var ErrNotSaved = errors.New("the state of this node cannot be saved")

// ErrPledged says that the node is bound to a newer election.
var ErrPledged = errors.New("bound to another election")

// stateFormat is the format that this code writes and the newest that it reads.
const stateFormat = 1

// FileDisk keeps the state in dir/state.json. The directory is created.
func FileDisk(dir string) (Disk, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // the server's user must be able to pass through
		return nil, fmt.Errorf("state directory: %w", err)
	}
	return fileDisk{dir: dir}, nil
}

type fileDisk struct{ dir string }

func (d fileDisk) path() string { return filepath.Join(d.dir, "state.json") }

func (d fileDisk) Load() (LocalState, error) {
	data, err := os.ReadFile(d.path())
	if errors.Is(err, os.ErrNotExist) {
		return LocalState{}, nil
	}
	if err != nil {
		return LocalState{}, err
	}
	var state LocalState
	if err := json.Unmarshal(data, &state); err != nil {
		return LocalState{}, fmt.Errorf("%s: %w; it holds this node's promised term: restore it, or remove it to begin a new incarnation of the node", d.path(), err)
	}
	if state.Format > stateFormat {
		return LocalState{}, fmt.Errorf("%s has format %d, this version reads up to %d: upgrade this node", d.path(), state.Format, stateFormat)
	}
	return state, nil
}

func (d fileDisk) Save(state LocalState) error {
	state.Format = stateFormat
	data, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(d.dir, d.path(), data)
}

// replaceFile writes a file so that after a crash it is the old one or the new
// one, and durable when the call returns.
func replaceFile(dir, path string, data []byte) (err error) {
	defer func() {
		if at, is := errors.AsType[*fs.PathError](err); is { // not the name that is another one each time
			err = &fs.PathError{Op: at.Op, Path: path, Err: at.Err}
		}
	}()
	file, err := os.CreateTemp(dir, ".state-*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) //nolint:errcheck // gone already if all went well
	if _, err = file.Write(append(data, '\n')); err == nil {
		err = file.Sync()
	}
	if closeErr := file.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return err
	}
	folder, err := os.Open(dir) //nolint:gosec // the caller's own directory
	if err != nil {
		return err
	}
	err = folder.Sync()
	if closeErr := folder.Close(); err == nil {
		err = closeErr
	}
	return err
}
