package stored

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// Format is the record format that this version writes, and the newest that it can read.
const Format = 1

// witnessFormat is the format of a `quorum` record that has a witness. Older versions reject it,
// because they would count the witness as a copy of the data.
const witnessFormat = 3

// ErrNewer means that a record was written in a format that is too new for this version.
var ErrNewer = errors.New("record of a newer format")

// Quorum is the value of `quorum`. It changes only when a node becomes the leader and through the
// steps of the QuorumTracker. Each version has a nonce that distinguishes different records with
// the same version number.
type Quorum struct {
	Format  int    `json:"format"`
	Version uint64 `json:"version"`
	Nonce   string `json:"nonce"`
	quorum.Config
	// Deposable is true if the primary no longer relies on its lease in the store, and accepts
	// writes only while its quorum members promise not to vote. The members may then elect another
	// primary as soon as enough of them suspect that the primary has failed. Any other write of the
	// record clears this field.
	Deposable bool `json:"deposable,omitempty"`
	// Standby is set in a standby cluster.
	Standby *Standby `json:"standby,omitempty"`
}

// Next returns the next version of the record, with the given configuration.
func (q Quorum) Next(nonce string, config quorum.Config) Quorum {
	next := Quorum{Format: Format, Version: q.Version + 1, Nonce: nonce, Config: config}
	if config.HasWitness() {
		next.Format = witnessFormat
	}
	return next
}

// Phase is the phase of an election.
type Phase string

const (
	PhaseFencing Phase = "fencing" // nodes are fencing themselves and voting
	PhaseWon     Phase = "won"     // there is a winner, but it is not the leader yet
	PhaseTaken   Phase = "taken"   // the winner has acquired the leader lock; the election is over
)

// FailoverState is the value of `failover_state`, the current or most recent election.
type FailoverState struct {
	Format         int             `json:"format"`
	ID             uint64          `json:"id"` // becomes the winner's term
	Nonce          string          `json:"nonce"`
	Phase          Phase           `json:"phase"`
	Manager        string          `json:"manager,omitempty"` // the node that started the election
	Electorate     []quorum.Member `json:"electorate,omitempty"`
	QuorumRevision uint64          `json:"quorum_revision,omitempty"` // revision of `quorum` when the election started
	Deadline       record.Duration `json:"deadline,omitempty"`        // election timeout, measured by each node from when it first saw the ID
	Winner         quorum.Member   `json:"winner,omitzero"`
	Reason         string          `json:"reason,omitempty"` // for display
	Opened         string          `json:"opened,omitempty"` // RFC 3339, for display
	Cause          string          `json:"cause,omitempty"`  // why it was started, as an election.Code
	Report         *record.Report  `json:"report,omitempty"` // set once there is a winner
	// Requested is true if an operator has permitted a failover in this election, or in one that it
	// replaces, and Candidate is the operator's choice, if any. See Member.ManualFailover.
	Requested bool   `json:"requested,omitempty"`
	Candidate string `json:"candidate,omitempty"`
	// Handover is set if there was no vote because the previous primary chose its successor; see
	// package switchover.
	Handover *Handover `json:"handover,omitempty"`
	// Loss is set if the winner may lack acknowledged commits.
	Loss *record.Loss `json:"loss,omitempty"`
}

// Handover records the final WAL position of a primary that has handed over.
type Handover struct {
	From     quorum.Member `json:"from"`
	Position pg.Position   `json:"position"` // the end of its shutdown checkpoint
}

// Open reports whether the election is in progress.
func (f FailoverState) Open() bool { return f.Phase == PhaseFencing || f.Phase == PhaseWon }

// Vote is the vote of a fenced node. It is written atomically and contains the node's WAL position.
type Vote struct {
	Format      int           `json:"format"`
	ID          uint64        `json:"id"`
	Nonce       string        `json:"nonce"` // the election's nonce
	Member      quorum.Member `json:"member"`
	Position    pg.Position   `json:"position"`
	HasPosition bool          `json:"has_position"` // if false, the vote counts, but the node cannot win
	Priority    int           `json:"priority"`
	MayWin      bool          `json:"may_win"`
	// Delayed is true if the node has WAL whose replay is deliberately delayed
	// (recovery_min_apply_delay).
	Delayed bool `json:"delayed,omitempty"`
	// Stopped is true if the node voted from its files because its server is not usable. Delayed is
	// then set too, so that every version ranks the node last.
	Stopped bool `json:"stopped,omitempty"`
	// Unfit is the reason why the node expects that it could not serve as the primary, or "". Failed
	// is the number of elections that it has won since the cluster last accepted connections.
	Unfit  string `json:"unfit,omitempty"`
	Failed int    `json:"failed,omitempty"`
	// Whole is true if the node definitely still has all the WAL that it flushed. Otherwise the
	// node may have lost WAL, and the Doubt field gives the reason. Older versions set neither
	// field.
	Whole bool   `json:"whole,omitempty"`
	Doubt string `json:"doubt,omitempty"`
	// OldestWAL is the start of the WAL that a witness can send to a candidate.
	OldestWAL pg.LSN `json:"oldest_wal,omitempty"`
}

// Promoting is the value of `current_promoting_host`. Only this host may complete the promotion for
// this term; any other host must abandon its attempt.
type Promoting struct {
	Host string `json:"host"`
	Term uint64 `json:"term"`
}

// Member is the value of `members/<host>`, which each node publishes about itself. The fields
// conn_url, api_url, role, state, xlog_location and timeline are the same as in Patroni.
type Member struct {
	ConnURL     string       `json:"conn_url"`
	APIURL      string       `json:"api_url,omitempty"`
	Role        string       `json:"role"`  // primary, replica, uninitialized
	State       string       `json:"state"` // running, streaming, stopped, crashed, starting, ...
	XlogLSN     uint64       `json:"xlog_location,omitempty"`
	Timeline    pg.Timeline  `json:"timeline,omitempty"`
	Format      int          `json:"format"`
	Version     string       `json:"version"` // the pghad version
	Server      int          `json:"server_version,omitempty"`
	Received    pg.LSN       `json:"received_lsn,omitempty"`
	Replayed    pg.LSN       `json:"replayed_lsn,omitempty"`
	Pledge      uint64       `json:"pledge"` // the promised term
	Incarnation string       `json:"incarnation,omitempty"`
	Origin      string       `json:"origin,omitempty"` // the first incarnation in the agent's local state
	Place       string       `json:"place,omitempty"`  // host and directory of the agent's local state
	Why         string       `json:"why,omitempty"`    // what the node is doing or waiting for
	Since       time.Time    `json:"since,omitzero"`   // when the State and Why fields took their current values
	Floor       *pg.Position `json:"floor,omitempty"`
	Priority    int          `json:"priority,omitempty"`
	NoFailover  bool         `json:"nofailover,omitempty"`
	NoSync      bool         `json:"nosync,omitempty"` // commits never wait for this node
	// SeenQuorum and SeenQuorumNonce identify the version of `quorum` that the node has saved to
	// disk.
	SeenQuorum      uint64              `json:"seen_quorum,omitempty"`
	SeenQuorumNonce string              `json:"seen_quorum_nonce,omitempty"`
	Tags            record.Tags         `json:"tags,omitzero"`
	Pending         []string            `json:"pending_restart,omitempty"`
	Rejoin          string              `json:"rejoin,omitempty"` // nonce of a request to the leader for permission to discard the node's data
	Upstream        string              `json:"upstream,omitempty"`
	Follows         string              `json:"follows,omitempty"`     // the node that Upstream belongs to
	Maintenance     bool                `json:"maintenance,omitempty"` // the node has confirmed maintenance mode
	Config          *record.ConfigState `json:"config,omitempty"`
	// Pause duplicates Maintenance for Patroni's tools. It is always set, because 2d7d318b would
	// otherwise remove Config.Pause.
	Pause *bool `json:"pause,omitempty"`
	// Remembers holds the node's cached copy of the cluster records. It is set only while the
	// records in the store are older than that copy.
	Remembers *Remembered     `json:"remembers,omitempty"`
	TTL       record.Duration `json:"ttl,omitempty"` // the agent's configured TTL
	// Silence is the agent's timeout for fast failover (Timing.Silence), or zero if fast failover
	// is disabled.
	Silence record.Duration `json:"silence,omitempty"`
	// Missing is the term whose primary this node suspects, or zero. A node suspects the primary
	// when its promise not to vote has expired and the primary's server does not respond either.
	// The field is unrelated to Loss.Missing.
	Missing uint64 `json:"missing,omitempty"`
	// Unreachable is set to the primary's term while the primary's server does not respond to this
	// node or cannot send it data, whether or not heartbeats from its agent arrive. The Reaches field
	// lists the other replicas that passed the same check during that time.
	Unreachable uint64   `json:"primary_unreachable,omitempty"`
	Reaches     []string `json:"reaches,omitempty"`
	// NoRoom is true if the server's disk is full or nearly full. A leader with a full disk does
	// not hand over to such a node.
	NoRoom bool `json:"no_room,omitempty"`
	// NoSessions and SessionFailure are as in pg.Status.
	NoSessions     bool              `json:"no_sessions,omitempty"`
	SessionFailure pg.SessionFailure `json:"session_failure,omitzero"`
	// ArchiveProblem describes why the primary cannot archive its WAL, or is "".
	ArchiveProblem string `json:"archive_problem,omitempty"`
	// Wraparound describes the primary's oldest ID if that is approaching its limit, or is "".
	Wraparound string `json:"wraparound,omitempty"`
	// ReplayBehind is true if a standby's replay is stuck or far behind the WAL that it has received,
	// unless recovery_min_apply_delay is the cause.
	ReplayBehind bool `json:"replay_behind,omitempty"`
	// ReplayStopped is the reason why a standby replays no WAL at all, with the remedy, or "". A delay
	// from recovery_min_apply_delay does not count. ReplayBehind is then true too, for older versions.
	ReplayStopped string `json:"replay_stopped,omitempty"`
	// ReplayDelayed is true if a standby does not stream yet because of recovery_min_apply_delay.
	// PostgreSQL connects to its upstream only after it has replayed all local WAL.
	ReplayDelayed bool `json:"replay_delayed,omitempty"`
	// Fitness is nil if the node's version or its controller does not collect such evidence.
	Fitness *Fitness `json:"fitness,omitempty"`
	// CannotFollow lists the other replicas to which this node repeatedly failed to open a
	// replication connection.
	CannotFollow []string `json:"cannot_follow,omitempty"`
	// StaleRecords is set by the leader. It lists the nodes whose records still exist but are no longer
	// being updated.
	StaleRecords []string `json:"stale_records,omitempty"`
	// CommitBlocked is true if a commit on the primary has waited for its standbys for half a TTL.
	CommitBlocked bool `json:"commit_blocked,omitempty"`
	// Outage is set by a current or former primary that cannot commit, until it learns of a later write.
	Outage Outage `json:"outage,omitzero"`
	// ShortHistory, StandbyClusters and Witnesses are always true. Only 2d7d318b reads them, and
	// without them it keeps the whole history, and refuses demotions and witnesses.
	ShortHistory    bool `json:"short_history,omitempty"`
	StandbyClusters bool `json:"standby_clusters,omitempty"`
	Witnesses       bool `json:"witnesses,omitempty"`
	// ProtectsCommits is the server's pg.Status.ProtectsCommits.
	ProtectsCommits bool `json:"protects_commits,omitempty"`
	// Warm is the percentage of the primary's shared buffers that a replica has loaded, or nil if warming
	// is off.
	Warm *int `json:"warm_percent,omitempty"`
	// ManualFailover is true if the node demands that only an operator replaces the primary.
	ManualFailover bool `json:"manual_failover,omitempty"`
	// Level is always 1. Only 2d7d318b reads it, and without it refuses witnesses and drops the
	// default of archive_timeout.
	Level int `json:"level,omitempty"`
	// Witness is true if the node stores only WAL, and OldestWAL is the start of that WAL.
	Witness   bool   `json:"witness,omitempty"`
	OldestWAL pg.LSN `json:"oldest_wal,omitempty"`
	// Zone names the group of hosts that can fail together with this node, or is "".
	Zone string `json:"zone,omitempty"`
	// ScheduledRestart is the server restart that an operator has scheduled, if any.
	ScheduledRestart *record.ScheduledRestart `json:"scheduled_restart,omitempty"`
	// Progress is the progress of a long operation, or nil.
	Progress *record.Progress `json:"progress,omitempty"`
	// CopyFailed is the error from a re-clone that an operator requested. The node keeps its
	// previous data and retries.
	CopyFailed string `json:"copy_failed,omitempty"`
	// Preserved is the reason why the node does not replicate and leaves its data alone until an
	// operator decides, or "". The node may hold commits that its upstream lacks.
	Preserved string `json:"preserved,omitempty"`
	// SyncedSlots lists the failover slots that a standby could serve after a promotion.
	SyncedSlots []string `json:"synced_slots,omitempty"`
	// Warnings lists problems on the node that have no effect yet.
	Warnings []string `json:"warnings,omitempty"`
	// WarningCodes has the pg.Warning.Code for each entry of Warnings. Older agents omit it.
	WarningCodes []string  `json:"warning_codes,omitempty"`
	Sampled      time.Time `json:"sampled"`
}

// Cold reports whether a replica is being warmed, and lacks more than a tenth of the primary's buffers.
func (m Member) Cold() bool { return m.Warm != nil && *m.Warm < 90 }

// PatroniVersion is the Patroni version whose tools can read the records and the REST API.
const PatroniVersion = "4.1.4"

// MarshalJSON encodes Version as `pghad_version`, because Patroni's tools interpret `version` as
// Patroni's version and reject one that they do not know. It also adds the positions under the
// names that those tools expect.
func (m Member) MarshalJSON() ([]byte, error) {
	type plain Member
	return json.Marshal(struct {
		plain
		Patroni  string `json:"version"`
		Version  string `json:"pghad_version"`
		Received uint64 `json:"receive_lsn,omitempty"`
		Replayed uint64 `json:"replay_lsn,omitempty"`
	}{plain(m), PatroniVersion, m.Version, uint64(m.Received), uint64(m.Replayed)})
}

// UnmarshalJSON also accepts records from older versions, which stored the pghad version in
// `version`.
func (m *Member) UnmarshalJSON(data []byte) error {
	type plain Member
	read := struct {
		*plain
		Version *string `json:"pghad_version"`
	}{plain: (*plain)(m)}
	if err := json.Unmarshal(data, &read); err != nil {
		return err
	}
	if read.Version != nil {
		m.Version = *read.Version
	}
	return nil
}

// Address returns the host and port of the node's server, from ConnURL.
func (m Member) Address() (host string, port int, err error) {
	parsed, err := url.Parse(m.ConnURL)
	if err != nil {
		return "", 0, fmt.Errorf("conn_url: %w", err)
	}
	port, err = strconv.Atoi(parsed.Port())
	if err != nil || parsed.Hostname() == "" {
		return "", 0, fmt.Errorf("conn_url %q has no host and port", m.ConnURL)
	}
	return parsed.Hostname(), port, nil
}

// SetAddress sets ConnURL.
func (m *Member) SetAddress(host string, port int) {
	m.ConnURL = (&url.URL{Scheme: "postgres", Host: net.JoinHostPort(host, strconv.Itoa(port)), Path: "/postgres"}).String()
}

// Namesake is the value of the lock `namesakes/<host>`. It identifies a duplicate node: an agent
// that was started with the name of a running one. Such an agent takes no other action in the
// cluster.
type Namesake struct {
	Node    string `json:"-"` // the node name, taken from the key
	Format  int    `json:"format"`
	Place   string `json:"place,omitempty"` // see Member
	ConnURL string `json:"conn_url,omitempty"`
	Version string `json:"version,omitempty"`
}

// String describes the problem and how to fix it.
func (n Namesake) String() string {
	return fmt.Sprintf("duplicate node name %s: a second agent on %s is using it and will stay idle; stop that agent, or give it a unique name (the node setting)",
		n.Node, cmp.Or(n.Place, n.ConnURL, "an unknown host"))
}

// Removal is the value of `removed/<host>`, which records that an operator has removed the node.
// The node deletes the record if it rejoins.
type Removal struct {
	Format int       `json:"format"`
	By     string    `json:"by,omitempty"`
	At     time.Time `json:"at"`
}

// Remembered is a node's cached copy of the cluster records, as last read from a store that it
// trusted. The records can be rebuilt from these copies.
type Remembered struct {
	SystemID  string         `json:"system_id"`
	Term      uint64         `json:"term"` // the highest election ID
	TermNonce string         `json:"term_nonce"`
	Quorum    Quorum         `json:"quorum"`
	History   History        `json:"history"`
	Config    *record.Config `json:"config,omitempty"` // the cluster-wide configuration, if any
	// Committed is the node's committed position. It is set only in a published copy.
	Committed Committed `json:"committed,omitzero"`
	// Maintenance is true if maintenance mode was on when the node last trusted the store.
	Maintenance bool   `json:"maintenance,omitempty"`
	Why         string `json:"why"` // why the node does not trust the store
}

// Status is the value of `status`, the leader's view of the cluster.
type Status struct {
	Format  int                   `json:"format"`
	Term    uint64                `json:"term"`
	Leader  string                `json:"leader"`
	Flushed pg.LSN                `json:"flushed_lsn"`
	Gate    string                `json:"gate"` // "open", or why client access is closed
	Tracker string                `json:"tracker"`
	Nodes   map[string]NodeStatus `json:"nodes"`
	// Committed is the cluster's newest committed position. A leader keeps the position of an
	// earlier term until it has one of its own.
	Committed Committed `json:"committed,omitzero"`
	// Peak is set in a standby cluster. It is not lowered while the source has no primary from which
	// the WAL could be fetched again.
	Peak Peak `json:"peak,omitzero"`
	// ProtectsCommits is the primary's pg.Status.ProtectsCommits. Unlike its member record, this one
	// outlives the primary.
	ProtectsCommits bool `json:"protects_commits,omitempty"`
	// Stalled means that commits are waiting and too few members flush WAL, or that the primary loses many
	// packets. It prompts the replicas to probe the primary; see Member.Unreachable.
	Stalled bool `json:"stalled,omitempty"`
	// LacksStandbys means that commits are blocked although k is 0; see quorum.Config.PrimarySetting.
	LacksStandbys bool `json:"lacks_standbys,omitempty"`
	// CannotCommit is the reason why the primary has been unable to commit for half a TTL, or "".
	CannotCommit string `json:"cannot_commit,omitempty"`
	// WritesRefused is the primary's pg.Status.WritesRefused. Unless there is another reason,
	// CannotCommit repeats it, so that older versions do not report that writes are accepted.
	WritesRefused string `json:"writes_refused,omitempty"`
	// Outages lists those that have ended in this term, and the one that still lasts.
	Outages Outages `json:"outages,omitempty"`
	// Spared lists the members that may discard their data, each with the nonce of its request
	// (Member.Rejoin). After seeing a request, the leader reads its current WAL position. It grants
	// the request once k other members have flushed that position, where k is the number of
	// acknowledgments that a commit requires.
	Spared map[string]string `json:"spared,omitempty"`
	// Slots maps each permanent physical slot on the leader to the position from which it retains
	// WAL. Other nodes advance their copies of the slot to that position.
	Slots map[string]pg.LSN `json:"slots,omitempty"`
	// Logical describes the primary's logical slots and subscriptions. It is zero if there are none.
	Logical pg.Logical `json:"logical,omitzero"`
	// CreatedSlots lists the configured logical slots that exist or have existed. No primary creates
	// them again, because their consumers would skip changes without an error. Each leader takes over
	// the list of its predecessor.
	CreatedSlots []string `json:"created_slots,omitempty"`
	// Source is the upstream server of a standby leader. It is nil in other clusters.
	Source *record.Source `json:"source,omitempty"`
	// Downstream lists the nodes that have streamed from this standby leader since it became the
	// leader. They hold no WAL that it lacks. It is empty in other clusters.
	Downstream []string `json:"downstream,omitempty"`
	// Beside has the same form as Spared, but lists the members that must keep their existing data
	// while they clone. Their data is still needed, and too few other members are available to
	// acknowledge commits.
	Beside map[string]string `json:"beside,omitempty"`
}

// NodeStatus is the leader's view of one node.
type NodeStatus struct {
	Health string `json:"health"` // alive, unknown
	Stream string `json:"stream"` // state of its walsender, or "none"
	Lag    uint64 `json:"lag_bytes"`
	Sync   string `json:"sync_state,omitempty"`
	// LagTime is the age of the oldest WAL that the node has not replayed, in whole seconds.
	LagTime record.Duration `json:"lag_time,omitzero"`
	// HeldWAL is the amount of WAL that the leader's replication slot retains for a node that is
	// not streaming. SlotLost is the time at which the leader found that the slot had exceeded its
	// size limit and been invalidated, so that the node must be re-cloned. Both are zero in records
	// from older versions.
	HeldWAL  uint64    `json:"held_wal_bytes,omitempty"`
	SlotLost time.Time `json:"slot_lost,omitzero"`
	// Seen is the time at which an offline node was last seen, and the Said field holds its last
	// status message. Both are zero in records from older versions.
	Seen time.Time `json:"seen,omitzero"`
	Said string    `json:"said,omitempty"`
	// ConnURL is the last Member.ConnURL that the node published. It outlives the member record, so
	// that connection strings can include a node that is down. It is empty in records from older
	// versions.
	ConnURL string `json:"conn_url,omitempty"`
	// Level, Witness and Zone are copied from the member record, and outlive it too.
	Level   int    `json:"level,omitempty"`
	Witness bool   `json:"witness,omitempty"`
	Zone    string `json:"zone,omitempty"`
}

// ReplicsInfo is the value of `replics_info`, a copy of the primary's pg_stat_replication. It is
// only a hint and is never treated as proof.
type ReplicsInfo struct {
	Format  int            `json:"format"`
	Sampled time.Time      `json:"sampled"`
	Senders []pg.Walsender `json:"senders"`
	// Seen holds the highest WAL position that each recorded incarnation, including offline ones,
	// is known to have had; see Cluster.SeenBy.
	Seen map[string]pg.Position `json:"seen,omitempty"`
}

// Encode returns the JSON encoding of a record.
func Encode(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("record: could not encode %T: %v", v, err)) // record types can always be encoded
	}
	return data
}

// Decode decodes the JSON value of key into a T. An empty value decodes to the zero T.
func Decode[T any](key string, data []byte) (T, error) {
	var value T
	if len(data) == 0 {
		return value, nil
	}
	err := json.Unmarshal(data, &value)
	format, ok := formatOf(value)
	if err != nil || !ok { // a newer format may have a different structure
		format = formatIn(data)
	}
	newest := Format
	if q, ok := any(value).(Quorum); ok && q.Standby != nil {
		newest = StandbyFormat
	} else if ok && q.HasWitness() {
		newest = witnessFormat
	}
	if format > newest {
		var none T
		return none, fmt.Errorf("record %s: %w: format %d, but this version supports up to %d; upgrade this node",
			key, ErrNewer, format, Format)
	}
	if err != nil {
		return value, fmt.Errorf("record %s: %w", key, err)
	}
	return value, nil
}

// formatOf returns the format of a decoded record, for the types that it knows.
func formatOf(value any) (format int, ok bool) {
	switch v := value.(type) {
	case Quorum:
		return v.Format, true
	case FailoverState:
		return v.Format, true
	case Vote:
		return v.Format, true
	case Member:
		return v.Format, true
	case Status:
		return v.Format, true
	case ReplicsInfo:
		return v.Format, true
	default:
		return 0, false
	}
}

// formatIn extracts the format field from an encoded record and ignores everything else.
func formatIn(data []byte) int {
	var head struct {
		Format int `json:"format"`
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) && json.Unmarshal(data, &head) != nil {
		return 0 // decoding the whole record fails too
	}
	return head.Format
}
