package localstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// LocalState is a node's durable state. It is stored outside the data directory so that a rewind or
// clone does not affect it, and is saved before the node acts on it.
type LocalState struct {
	Format   int    `json:"format"`
	SystemID string `json:"system_id,omitempty"` // the cluster that the node belongs to

	// Incarnation identifies this copy of the data. A node that has no state file or was re-cloned
	// starts a new incarnation.
	Incarnation string `json:"incarnation,omitempty"`
	// Origin is the first incarnation that was saved in this state. It never changes, and
	// distinguishes this agent from a duplicate with the same name.
	Origin string `json:"origin,omitempty"`

	// Pledge is the promised term: the highest term that the node has voted in, followed, or chosen
	// for a transaction of its own (see PledgeOwn). The node never streams from the primary of a
	// term that its promised term excludes, such as an older one; see Bars.
	Pledge      uint64 `json:"pledge"`
	PledgeNonce string `json:"pledge_nonce,omitempty"`
	// PledgeOwn is true if the node itself chose the promised term for a store transaction. No
	// other node knows that term until the transaction is applied. The transaction can no longer be
	// applied once the store shows an election with an ID above PledgeAfter. In any case, the node
	// is bound as if its promised term were PledgeAfter.
	PledgeOwn   bool   `json:"pledge_own,omitempty"`
	PledgeAfter uint64 `json:"pledge_after,omitempty"`

	// SeenTerm and SeenQuorum are the highest term and quorum version that the node has read. A
	// store that shows a lower number, or the same number with another nonce, is stale.
	SeenTerm        uint64 `json:"seen_term,omitempty"`
	SeenTermNonce   string `json:"seen_term_nonce,omitempty"`
	SeenQuorum      uint64 `json:"seen_quorum,omitempty"`
	SeenQuorumNonce string `json:"seen_quorum_nonce,omitempty"`
	// SeenRepairs lists the IDs of the repairs in all records that the node has accepted, separated by
	// spaces. They no longer apply to the node, even in a store that was restored from an old snapshot.
	SeenRepairs string `json:"seen_repairs,omitempty"`

	// Remembered is the JSON encoding of the stored.Remembered that the node last read. The store
	// can be rebuilt from it; see admin.Operator.ProposeRecords.
	Remembered string `json:"remembered,omitempty"`

	// Published is the highest position that the node has voted with, or the first position that it
	// had as a member on a newer timeline. Data that is behind this position has been rolled back
	// and becomes a new incarnation.
	Published pg.Position `json:"published"`

	// Committed is the newest position in the local WAL that the cluster is known to have committed.
	// No automatic action discards WAL up to it.
	Committed Committed `json:"committed,omitzero"`
	// Unproven means that this state says nothing about where the data came from: the data was found
	// without a state, or was replaced behind the agent's back. All of its WAL counts as committed
	// until the node has caught up with an upstream or has been the leader.
	Unproven bool `json:"unproven,omitempty"`
	// Detached means that the agent has disconnected the standby in maintenance mode because the
	// primary crashed, and must reconnect it.
	Detached bool `json:"detached,omitempty"`

	// Boot and Files identify the host's boot and the data files when the server was last observed.
	// Doubt is the reason why the data may have lost flushed WAL, or "". A doubtful vote cannot
	// decide an election by itself. Older releases leave all three empty.
	Boot  string `json:"boot,omitempty"`
	Files string `json:"files,omitempty"`
	Doubt string `json:"doubt,omitempty"`

	// Crashed is set from a crash or an immediate shutdown of the primary until its WAL has been
	// compared with that of the other nodes. Its timeline is the one that the primary was writing. Its
	// LSN is zero, unless a standby was found to hold more WAL; then it is that standby's position.
	Crashed pg.Position `json:"crashed,omitzero"`

	// Ahead means that this standby was found to hold WAL that its upstream lacks on the same
	// timeline. The data is kept as it is until an operator reinitializes or promotes the node.
	Ahead bool `json:"ahead,omitempty"`

	// Copying is set while a rewind or clone that may have changed the data is unfinished. Floor is
	// the minimum recovery point, below which the node does not count toward the quorum. Floor is
	// zero once the node has passed that point. FloorTerm is the term of the primary that was
	// copied. Any WAL beyond Floor was streamed in that term.
	Copying   bool        `json:"copying,omitempty"`
	Floor     pg.Position `json:"floor"`
	FloorTerm uint64      `json:"floor_term,omitempty"`

	// Strayed is the ID of a timeline that the local data may be on, but that is not part of the
	// cluster's history. Such a timeline is created if the server is promoted manually or on the
	// basis of a stale store. Another promotion may use the same timeline ID, and nothing in the
	// data distinguishes the two. Strayed is zero once the data has been replaced.
	Strayed pg.Timeline `json:"strayed,omitempty"`

	// Aside specifies which data this incarnation votes with while it has both a new clone and its
	// old data directory. While the value is "vote", the node votes with the old data if that still
	// exists. Floor and FloorTerm then describe the clone, and are zero until the clone is
	// complete.
	Aside rejoin.Aside `json:"aside,omitempty"`

	// Office identifies the leader lock under which this node's server runs or last ran as the
	// primary. A restarted agent uses it to recognize its own lock.
	Office OfficeMark `json:"office,omitzero"`

	// Shutdown identifies the last term of this node that ended with a planned, clean shutdown.
	Shutdown Shutdown `json:"shutdown,omitzero"`

	// Promising is the longest promise not to vote that this node may have given, in nanoseconds,
	// or zero. A restarted agent waits that long before voting.
	Promising time.Duration `json:"promising,omitempty"`

	// Maintenance is the state of maintenance mode as last read from the store.
	Maintenance bool `json:"maintenance,omitempty"`

	// Restart is the scheduled restart of the server, or zero.
	Restart record.ScheduledRestart `json:"restart,omitzero"`

	// Creating is set from before initdb until the cluster's records exist. During that time, no
	// client has seen the data and it may be discarded.
	Creating bool `json:"creating,omitempty"`
}

// Committed is a committed position together with the fingerprint of the WAL record that ends there.
type Committed struct {
	Term uint64 `json:"term,omitempty"` // see stored.Committed
	pg.Fingerprint

	// Refuted means that an upstream was found to have other WAL on the same timeline. That finding
	// must outlast the upstream's WAL files.
	Refuted bool `json:"refuted,omitempty"`
}

// Record returns the position in the form in which it is published.
func (c Committed) Record() stored.Committed {
	return stored.Committed{Term: c.Term, Position: c.Position}
}

// OfficeMark identifies one acquisition of the leader lock. No other acquisition has the same token
// and nonce.
type OfficeMark struct {
	Term  uint64       `json:"term"`
	Nonce string       `json:"nonce"`
	Token dcs.Revision `json:"token"`
}

// Shutdown records that a term has ended, and the checkpoint with which its primary was shut down. It
// is saved only after the last run of the server in that term, so data that ends with this checkpoint
// has every commit of the term, even if it was restored from a snapshot together with this state.
type Shutdown struct {
	Term       uint64      `json:"term"`
	Nonce      string      `json:"nonce"`
	Checkpoint pg.Position `json:"checkpoint"`
}

// ShutdownOf returns the record for a term whose server has stopped, or zero if the data is not that
// of a primary that was shut down cleanly.
func ShutdownOf(term uint64, nonce string, disk pg.OnDisk) Shutdown {
	if !disk.Clean || disk.Standby || disk.Checkpoint == 0 {
		return Shutdown{}
	}
	return Shutdown{Term: term, Nonce: nonce, Checkpoint: pg.Position{Timeline: disk.Timeline, LSN: disk.Checkpoint}}
}

// IsAtShutdown reports whether the data of the stopped server is unchanged since the saved Shutdown.
func (s LocalState) IsAtShutdown(disk pg.OnDisk) bool {
	if s.Shutdown == (Shutdown{}) || s.Doubt != "" {
		return false
	}
	return s.Shutdown == ShutdownOf(s.Shutdown.Term, s.Shutdown.Nonce, disk)
}

// Member returns the current incarnation of the named node.
func (s LocalState) Member(name string) quorum.Member {
	return quorum.Member{Node: name, Incarnation: s.Incarnation}
}

// Begin starts a new incarnation and raises the promised term to the ID of the latest election in
// the store, which is given by the newest argument. If the local data is on a timeline that the
// cluster did not start, the strayed argument is that timeline; otherwise it is 0.
func (s *LocalState) Begin(incarnation string, strayed pg.Timeline, newest stored.FailoverState) {
	s.Unproven = s.Unproven || s.Incarnation == "" // the data was found without a state
	s.Incarnation = incarnation
	s.Published = pg.Position{}
	s.Strayed = max(s.Strayed, strayed)
	if newest.ID > s.Pledge {
		s.Bind(newest.ID, newest.Nonce)
	}
}

// Learn records the highest term and quorum version in the store. If text is not empty, it also
// replaces Remembered.
func (s *LocalState) Learn(name string, now stored.Cluster, text string) {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	if text != "" {
		s.Remembered = text
	}
	if state.ID > s.SeenTerm {
		s.SeenTerm = state.ID
		s.SeenTermNonce = state.Nonce
	}
	if recorded.Version > s.SeenQuorum {
		s.SeenQuorum = recorded.Version
		s.SeenQuorumNonce = recorded.Nonce
	}
	for _, repair := range now.Repairs {
		if !slices.Contains(strings.Fields(s.SeenRepairs), repair.ID) {
			s.SeenRepairs = strings.TrimSpace(s.SeenRepairs + " " + repair.ID)
		}
	}
	// If this incarnation is recorded, it has created the cluster even if the response was lost, so
	// its data may no longer be discarded.
	if s.Creating && recorded.InD(s.Member(name)) {
		s.Creating = false
		s.SystemID = now.Initialize.Value
	}
}

// Bind sets the promised term to an election in the store.
func (s *LocalState) Bind(id uint64, nonce string) {
	s.Pledge = id
	s.PledgeNonce = nonce
	s.PledgeOwn = false
	s.PledgeAfter = 0
}

// BindOwn raises the promised term to an ID that this node chose for a transaction of its own. The
// after argument is the ID of the election on which that transaction is conditional.
func (s *LocalState) BindOwn(id uint64, nonce string, after uint64) {
	if !s.PledgeOwn {
		after = max(after, s.Pledge)
	}
	s.Pledge = id
	s.PledgeNonce = nonce
	s.PledgeOwn = true
	s.PledgeAfter = max(after, s.PledgeAfter)
}

// Bars reports whether the promised term excludes the node from an election in the store. An ID
// that the node chose itself does not exclude elections above PledgeAfter, because such an election
// prevents the node's own transaction from being applied.
func (s LocalState) Bars(id uint64, nonce string) bool {
	if s.Pledge == id && s.PledgeNonce == nonce {
		return false
	}
	if s.PledgeOwn {
		return id <= s.PledgeAfter
	}
	return id <= s.Pledge
}

// Misses reports whether a quorum record is older than one that the node has read, or has the same
// version with another nonce.
func (s LocalState) Misses(q stored.Quorum) bool {
	return q.Version < s.SeenQuorum || q.Version == s.SeenQuorum && q.Nonce != s.SeenQuorumNonce
}

// BelowFloor reports whether the data is being copied or has not reached its minimum recovery
// point.
func (s LocalState) BelowFloor() bool { return s.Copying || s.Floor != (pg.Position{}) }

// Disk stores a LocalState. Save returns when the state is durable, and a crash during Save leaves
// the old state intact.
type Disk interface {
	Load() (LocalState, error) // returns the zero state if none was ever saved
	Save(state LocalState) error
}

// Memory caches a LocalState and saves every change to its Disk. It is not safe for concurrent use.
type Memory struct {
	disk   Disk
	state  LocalState
	unsure bool // a save failed, so the disk may have a different state
}

// OpenMemory loads the state from disk.
func OpenMemory(disk Disk) (*Memory, error) {
	state, err := disk.Load()
	if err != nil {
		return nil, fmt.Errorf("local state: %w", err)
	}
	return &Memory{disk: disk, state: state}, nil
}

// State returns a copy of the current state.
func (m *Memory) State() LocalState { return m.state }

// Update changes the state and saves it. After an error, the cached state is unchanged, and the
// caller must not act on the new one.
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
		return fmt.Errorf("local state: cannot lower the promised term (%d to %d) or the highest term seen (%d to %d)",
			m.state.Pledge, next.Pledge, m.state.SeenTerm, next.SeenTerm)
	}
	if err := m.disk.Save(next); err != nil {
		m.unsure = true
		return fmt.Errorf("%w: %w", ErrNotSaved, err)
	}
	m.state = next
	m.unsure = false
	return nil
}

// Advance saves a new committed position. Unlike a failed Update, a failure does not make later
// updates fail while the disk is full, because the node acts correctly with either position.
func (m *Memory) Advance(committed Committed) error {
	unsure := m.unsure
	err := m.Update(func(s *LocalState) { s.Committed = committed })
	if err != nil {
		m.unsure = unsure
	}
	return err
}

// Pledge durably sets the promised term to a term or election in the store. A node must do so for a
// primary's term before following that primary. Afterward it neither votes in an older election nor
// follows an older primary. Pledge returns [ErrPledged] without changing anything if the promised
// term is newer, or has the same ID with another nonce. [LocalState.Bars] describes the exception
// for a term that the node chose itself.
func (m *Memory) Pledge(id uint64, nonce string) error {
	if m.state.Bars(id, nonce) {
		return fmt.Errorf("%w: this node has promised term %d", ErrPledged, m.state.Pledge)
	}
	return m.Update(func(s *LocalState) { s.Bind(id, nonce) })
}

// ErrNotSaved indicates that the state could not be written to disk. The cached state is unchanged.
var ErrNotSaved = errors.New("could not save the node's state")

// ErrPledged indicates that the node's promised term rules out the requested one.
var ErrPledged = errors.New("already promised to another election")
