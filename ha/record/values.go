package record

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
	"github.com/pghad/pghad/pg"
)

// Format is the format number that this code writes and the newest that it reads.
const Format = 1

// ErrNewer says that a record was written by a newer version of the software.
var ErrNewer = errors.New("record of a newer format")

// Quorum is the value of `quorum`. It is changed when a node becomes leader and
// by the steps of the QuorumTracker, by nothing else. Versions carry a nonce:
// equal numbers with other nonces are not equal.
type Quorum struct {
	Format  int    `json:"format"`
	Version uint64 `json:"version"`
	Nonce   string `json:"nonce"`
	quorum.Config
	// Deposable: the primary has waived its lease, and accepts writes only as long as its members promise
	// not to vote. So they may elect another one as soon as enough of them miss it. Each other write of the record leaves this out.
	Deposable bool `json:"deposable,omitempty"`
	// Standby is there while the cluster follows another one.
	Standby *Standby `json:"standby,omitempty"`
}

// Next is the next version of the record, with config.
func (q Quorum) Next(nonce string, config quorum.Config) Quorum {
	return Quorum{Format: Format, Version: q.Version + 1, Nonce: nonce, Config: config}
}

// Phase is how far an election has come.
type Phase string

const (
	PhaseFencing Phase = "fencing" // open: nodes fence and vote
	PhaseWon     Phase = "won"     // a winner is named and is not yet the leader
	PhaseTaken   Phase = "taken"   // the winner has created `leader`: the election has ended
)

// FailoverState is the value of `failover_state`: the running or last election.
type FailoverState struct {
	Format         int             `json:"format"`
	ID             uint64          `json:"id"` // the term of who wins
	Nonce          string          `json:"nonce"`
	Phase          Phase           `json:"phase"`
	Manager        string          `json:"manager,omitempty"` // the node that opened it
	Electorate     []quorum.Member `json:"electorate,omitempty"`
	QuorumRevision uint64          `json:"quorum_revision,omitempty"` // the frozen one
	Deadline       Duration        `json:"deadline,omitempty"`        // counted by each node from when it first saw the id
	Winner         quorum.Member   `json:"winner,omitzero"`
	Reason         string          `json:"reason,omitempty"` // for people
	Opened         string          `json:"opened,omitempty"` // RFC 3339, for people
	Cause          string          `json:"cause,omitempty"`  // why it was opened: an election.Code
	Report         *Report         `json:"report,omitempty"` // from when a winner is named
	// Handover is set where no votes were cast: the primary of the term before
	// has named its successor, see package switchover.
	Handover *Handover `json:"handover,omitempty"`
	// Loss is set if the winner may lack acknowledged commits.
	Loss *Loss `json:"loss,omitempty"`
}

// Loss describes the commits that an election may have lost: in async mode, with an operator's
// permission, or because it relied on doubtful votes. Commits that the primary acknowledged after
// it last published its position are not counted.
type Loss struct {
	Of        quorum.Member `json:"of"`        // the primary before, or who is known to hold the most
	Published pg.Position   `json:"published"` // by it or of it, last
	Bytes     uint64        `json:"bytes"`     // of WAL up to there that the winner does not hold
	// Unknown: nothing is known of what Of holds, or it is on another timeline.
	Unknown bool `json:"unknown,omitempty"`
	// Missing lists the members that did not vote. If an operator decided the election, the
	// operator confirmed that they were down.
	Missing []quorum.Member `json:"missing,omitempty"`
	// Doubtful lists the voters whose disks may have lost flushed WAL, for example in a power
	// failure. If it is set, commits were lost only if one of those disks really lost WAL.
	Doubtful []quorum.Member `json:"doubtful,omitempty"`
}

// Report explains a past election.
type Report struct {
	Opened  string   `json:"opened,omitempty"`  // RFC 3339, of the clock of Manager
	Manager string   `json:"manager,omitempty"` // the node that opened it
	Cause   string   `json:"cause"`             // why: an election.Code
	Why     string   `json:"why,omitempty"`     // the same in words
	Choice  string   `json:"choice"`            // why this winner: an election.Code
	Because string   `json:"because,omitempty"` // the same in words
	Needed  int      `json:"needed"`            // votes, unless the recorded primary had voted
	By      string   `json:"by,omitempty"`      // the operator who has decided it
	Ballots []Ballot `json:"ballots"`           // one for each node of D
}

// Ballot is what came of one node in an election.
type Ballot struct {
	Member   quorum.Member `json:"member"`
	Position pg.Position   `json:"position,omitzero"` // zero without one
	Priority int           `json:"priority,omitempty"`
	Verdict  string        `json:"verdict"` // an election.Verdict
}

// Handover says where the WAL of a primary ends that has handed over its term.
type Handover struct {
	From     quorum.Member `json:"from"`
	Position pg.Position   `json:"position"` // the end of its shutdown checkpoint
}

// Open reports whether the election has not ended yet.
func (f FailoverState) Open() bool { return f.Phase == PhaseFencing || f.Phase == PhaseWon }

// Vote is one atomic vote: what a fenced node holds.
type Vote struct {
	Format      int           `json:"format"`
	ID          uint64        `json:"id"`
	Nonce       string        `json:"nonce"` // of the election
	Member      quorum.Member `json:"member"`
	Position    pg.Position   `json:"position"`
	HasPosition bool          `json:"has_position"` // false: its fence counts, it cannot win
	Priority    int           `json:"priority"`
	MayWin      bool          `json:"may_win"`
	// Delayed: it holds WAL that it replays later on purpose (recovery_min_apply_delay).
	Delayed bool `json:"delayed,omitempty"`
	// Whole: its data holds, beyond doubt, all that the node had flushed. If not, Doubt says why. Earlier
	// versions say neither.
	Whole bool   `json:"whole,omitempty"`
	Doubt string `json:"doubt,omitempty"`
}

// Promoting is the value of `current_promoting_host`: this host finishes this
// term, any other lets go.
type Promoting struct {
	Host string `json:"host"`
	Term uint64 `json:"term"`
}

// Member is the value of `members/<host>`: what a node says of itself.
// conn_url, api_url, role, state, xlog_location and timeline are as in Patroni.
type Member struct {
	ConnURL     string       `json:"conn_url"`
	APIURL      string       `json:"api_url,omitempty"`
	Role        string       `json:"role"`  // primary, replica, uninitialized
	State       string       `json:"state"` // running, streaming, stopped, crashed, starting, ...
	XlogLSN     uint64       `json:"xlog_location,omitempty"`
	Timeline    pg.Timeline  `json:"timeline,omitempty"`
	Format      int          `json:"format"`
	Version     string       `json:"version"` // of pghad
	Server      int          `json:"server_version,omitempty"`
	Received    pg.LSN       `json:"received_lsn,omitempty"`
	Replayed    pg.LSN       `json:"replayed_lsn,omitempty"`
	Pledge      uint64       `json:"pledge"`
	Incarnation string       `json:"incarnation,omitempty"`
	Origin      string       `json:"origin,omitempty"` // the first incarnation that the agent's state has known
	Place       string       `json:"place,omitempty"`  // machine and directory of that state
	Why         string       `json:"why,omitempty"`    // what the node does or waits for
	Since       time.Time    `json:"since,omitzero"`   // when it got into State and began to say Why
	Floor       *pg.Position `json:"floor,omitempty"`
	Priority    int          `json:"priority,omitempty"`
	NoFailover  bool         `json:"nofailover,omitempty"`
	NoSync      bool         `json:"nosync,omitempty"` // commits never wait for it
	// SeenQuorum is the version of `quorum` that the node has on disk, with its nonce.
	SeenQuorum      uint64       `json:"seen_quorum,omitempty"`
	SeenQuorumNonce string       `json:"seen_quorum_nonce,omitempty"`
	Tags            Tags         `json:"tags,omitzero"`
	Pending         []string     `json:"pending_restart,omitempty"`
	Rejoin          string       `json:"rejoin,omitempty"` // nonce of a question: is my copy needed?
	Upstream        string       `json:"upstream,omitempty"`
	Follows         string       `json:"follows,omitempty"`     // the node whose server that is
	Maintenance     bool         `json:"maintenance,omitempty"` // the node has seen it and keeps to it
	Config          *ConfigState `json:"config,omitempty"`
	// Pause is Maintenance as Patroni's tools read it. It is nil in records of earlier versions,
	// which cannot read a `config` that has Config.Pause.
	Pause *bool `json:"pause,omitempty"`
	// Remembers is there while the store shows less than the node has read before.
	Remembers *Remembered `json:"remembers,omitempty"`
	TTL       Duration    `json:"ttl,omitempty"` // that its agent is configured with
	// Silence is the Timing.Silence of its agent, zero if that has none. Missing is the term whose primary
	// the node misses: its promise has run out, and the primary's server does not answer either.
	Silence Duration `json:"silence,omitempty"`
	Missing uint64   `json:"missing,omitempty"`
	// Unreachable is the term whose primary's server does not respond to this node, whether or not
	// heartbeats arrive. Reaches lists the other replicas that responded during that time.
	Unreachable uint64   `json:"primary_unreachable,omitempty"`
	Reaches     []string `json:"reaches,omitempty"`
	// NoRoom: the server can hardly write, since a disk is full. Such a node is not given the
	// lead for the sake of one that has the same trouble.
	NoRoom bool `json:"no_room,omitempty"`
	// ShortHistory: the node can read a history that has lost its oldest entries.
	ShortHistory bool `json:"short_history,omitempty"`
	// StandbyClusters: the node can be one of a standby cluster.
	StandbyClusters bool `json:"standby_clusters,omitempty"`
	// ScheduledRestart is the restart of the server that an operator has scheduled.
	ScheduledRestart *ScheduledRestart `json:"scheduled_restart,omitempty"`
	// Progress is how far a copy of the data to this node is, nil while none is made.
	Progress *Progress `json:"progress,omitempty"`
	// CopyFailed says why a copy of the data that an operator has asked for is not there yet. The node goes on with the
	// data that it had, and tries again.
	CopyFailed string `json:"copy_failed,omitempty"`
	// Warnings say what is wrong on the node and stops nothing yet.
	Warnings []string  `json:"warnings,omitempty"`
	Sampled  time.Time `json:"sampled"`
}

// PatroniVersion is the version of Patroni whose tools can read the records and the REST API.
const PatroniVersion = "4.1.4"

// MarshalJSON writes Version as `pghad_version`: Patroni's tools take `version` for Patroni's, and refuse one that they
// do not know. They also have other names for positions.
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

// UnmarshalJSON also reads what earlier versions have written, with their own version as `version`.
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

// ScheduledRestart is a restart of a node's server at a time, if the server is then as the other fields say;
// those that are zero say nothing. As in Patroni.
type ScheduledRestart struct {
	At        time.Time `json:"schedule"`
	Role      string    `json:"role,omitempty"`             // primary or replica
	OlderThan int       `json:"postgres_version,omitempty"` // like 150018
	Pending   bool      `json:"restart_pending,omitempty"`  // settings wait for a restart
}

// Progress is how far a rewind or clone is, or the recovery of a server that starts.
type Progress struct {
	How   string   `json:"how"`  // rewind, clone or recovery
	From  string   `json:"from"` // host and port of the source, "" for a recovery
	Done  uint64   `json:"done_bytes"`
	Total uint64   `json:"total_bytes"` // as far as it is known
	Left  Duration `json:"left,omitzero"`
}

// Percent is how much of the data is there.
func (p Progress) Percent() int {
	if p.Total == 0 {
		return 0
	}
	return int(100 * float64(p.Done) / float64(p.Total))
}

// Address is where the node's server is reached, from ConnURL.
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

// Namesake is the value of the lock `namesakes/<host>`: an agent that was started under
// the name of a running one, and does nothing else to the cluster.
type Namesake struct {
	Node    string `json:"-"` // the name, from the key
	Format  int    `json:"format"`
	Place   string `json:"place,omitempty"` // see Member
	ConnURL string `json:"conn_url,omitempty"`
	Version string `json:"version,omitempty"`
}

// String says what is wrong, and what to do.
func (n Namesake) String() string {
	return fmt.Sprintf("a second agent was started under the name %s, on %s: it does nothing to the cluster; stop it, or give it a name of its own (node)",
		n.Node, cmp.Or(n.Place, n.ConnURL, "an unknown machine"))
}

// Removal is the value of `removed/<host>`: an operator has taken the node out. It is
// deleted by the node itself, when it comes back.
type Removal struct {
	Format int       `json:"format"`
	By     string    `json:"by,omitempty"`
	At     time.Time `json:"at"`
}

// Remembered is what a node has read of the cluster's records, last, from a store
// that it believed: what records can be rebuilt from.
type Remembered struct {
	SystemID  string  `json:"system_id"`
	Term      uint64  `json:"term"` // the highest election
	TermNonce string  `json:"term_nonce"`
	Quorum    Quorum  `json:"quorum"`
	History   History `json:"history"`
	Config    *Config `json:"config,omitempty"` // of the cluster, nil if it had none
	// Maintenance was on when the node last believed the store.
	Maintenance bool   `json:"maintenance,omitempty"`
	Why         string `json:"why"` // the store is not believed
}

// Status is the value of `status`: the leader's opinion of the cluster.
type Status struct {
	Format  int                   `json:"format"`
	Term    uint64                `json:"term"`
	Leader  string                `json:"leader"`
	Flushed pg.LSN                `json:"flushed_lsn"`
	Gate    string                `json:"gate"` // open, or why clients are not admitted
	Tracker string                `json:"tracker"`
	Nodes   map[string]NodeStatus `json:"nodes"`
	// Stalled means that commits are waiting and too few members flush WAL. It prompts the replicas
	// to probe the primary; see Member.Unreachable.
	Stalled bool `json:"stalled,omitempty"`
	// CannotCommit is the reason why the primary has been unable to commit for half a TTL, or "".
	CannotCommit string `json:"cannot_commit,omitempty"`
	// Spared answers the members that asked whether their copy is needed: host
	// to the nonce of the question. It is given when k other members have
	// flushed a position that was read after the question had been seen.
	Spared map[string]string `json:"spared,omitempty"`
	// Slots are the permanent physical slots of the leader, and from where on each
	// keeps WAL there: as far others let go of it in theirs.
	Slots map[string]pg.LSN `json:"slots,omitempty"`
	// Source is the server that the leader of a standby cluster streams from, nil in any other cluster.
	Source *Source `json:"source,omitempty"`
	// Beside answers those of them whose copy is needed, and without whose
	// acknowledgements k cannot be reached: they are to copy beside it.
	Beside map[string]string `json:"beside,omitempty"`
}

// NodeStatus is the leader's opinion of one node.
type NodeStatus struct {
	Health string `json:"health"` // alive, unknown
	Stream string `json:"stream"` // state of its walsender, or "none"
	Lag    uint64 `json:"lag_bytes"`
	Sync   string `json:"sync_state,omitempty"`
	// LagTime is for how long the leader has had WAL that the node has not replayed, in whole seconds.
	LagTime Duration `json:"lag_time,omitzero"`
	// HeldWAL is how much WAL the leader keeps for a node that does not stream, by its
	// replication slot. SlotLost is when the leader found that the slot had reached its limit
	// and keeps nothing any more: the node's data has to be copied anew. Both are zero in
	// records of earlier versions.
	HeldWAL  uint64    `json:"held_wal_bytes,omitempty"`
	SlotLost time.Time `json:"slot_lost,omitzero"`
	// Seen is when there was a sign of life last of a node that publishes nothing, and Said what it
	// waited for then. Both are zero in records of earlier versions.
	Seen time.Time `json:"seen,omitzero"`
	Said string    `json:"said,omitempty"`
}

// ReplicsInfo is the value of `replics_info`: pg_stat_replication of the
// primary. A hint, never proof.
type ReplicsInfo struct {
	Format  int            `json:"format"`
	Sampled time.Time      `json:"sampled"`
	Senders []pg.Walsender `json:"senders"`
	// Seen says up to where each recorded incarnation was seen to hold the cluster's WAL, also
	// one that is away: see Cluster.SeenBy.
	Seen map[string]pg.Position `json:"seen,omitempty"`
}

// Encode returns the JSON of a value.
func Encode(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("record: %T cannot be encoded: %v", v, err)) // our own types only
	}
	return data
}

// Decode reads the JSON of key's value into T. An empty value is the zero T.
func Decode[T any](key string, data []byte) (T, error) {
	var value T
	if len(data) == 0 {
		return value, nil
	}
	err := json.Unmarshal(data, &value)
	format, says := formatOf(value)
	if err != nil || !says { // a newer one may be of another shape
		format = formatIn(data)
	}
	newest := Format
	if q, ok := any(value).(Quorum); ok && q.Standby != nil {
		newest = StandbyFormat
	}
	if format > newest {
		var none T
		return none, fmt.Errorf("record %s: %w: format %d, this version reads up to %d; upgrade this node",
			key, ErrNewer, format, Format)
	}
	if err != nil {
		return value, fmt.Errorf("record %s: %w", key, err)
	}
	return value, nil
}

// formatOf is the format of a record that was decoded, for the types that keep it.
func formatOf(value any) (format int, says bool) {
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

// formatIn is the format that a record says it has, whatever else stands in it.
func formatIn(data []byte) int {
	var head struct {
		Format int `json:"format"`
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) && json.Unmarshal(data, &head) != nil {
		return 0 // nor can the record be read, then
	}
	return head.Format
}

// Duration is a time.Duration that JSON shows with its unit: "10s".
type Duration time.Duration

// MarshalText writes the duration with its unit.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText reads a duration with its unit.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}
