package pg

import (
	"slices"
	"strconv"
	"time"
)

// Health indicates whether a server is known to be alive. A server that does not respond is
// HealthUnknown, not HealthDead.
type Health string

const (
	HealthUnknown Health = "unknown" // the server did not respond in time
	HealthAlive   Health = "alive"   // the server responded
	HealthDead    Health = "dead"    // all server processes have exited
)

// Process is the state of the server at the operating system level.
type Process string

const (
	ProcessStopped  Process = "stopped"  // stopped by the controller, or shut down cleanly
	ProcessCrashed  Process = "crashed"  // the postmaster exited unexpectedly
	ProcessStarting Process = "starting" // in recovery and not yet accepting connections
	ProcessRunning  Process = "running"
	ProcessStopping Process = "stopping"
)

// StartupDelays is the value of Status.Startup while a standby delays a commit because of
// recovery_min_apply_delay.
const StartupDelays = "RecoveryApplyDelay"

// Role is the replication role of a running server.
type Role string

const (
	RoleUnknown Role = "unknown"
	RolePrimary Role = "primary" // pg_is_in_recovery() is false
	RoleStandby Role = "standby"
)

// StopMode is a PostgreSQL shutdown mode.
type StopMode string

const (
	// StopFast terminates sessions, sends all WAL to connected standbys and writes a shutdown
	// checkpoint (SIGINT).
	StopFast StopMode = "fast"
	// StopImmediate terminates all processes without a checkpoint (SIGQUIT, then SIGKILL).
	StopImmediate StopMode = "immediate"
)

// Status is a snapshot of the local server's state. Fields that could not be read are zero. Health
// and Process are always set.
type Status struct {
	SampledAt  time.Time // just before the query was sent, by the controller's clock
	AnsweredAt time.Time // when the server responded; zero if it did not
	Generation uint64    // increases whenever the postmaster starts or exits
	Process    Process
	Health     Health
	// UnknownSince is the time of the first query in the current series of unanswered queries. It
	// is zero unless Health is HealthUnknown.
	UnknownSince time.Time
	Err          string // why a running server could not be queried, for display
	// DiskFull identifies a file system of the server that is full or nearly full, or is "" if
	// there is none. A primary may still respond while it rejects operations that need disk space.
	DiskFull string
	// NoSpace means that such a file system has no room at all, so that every operation that needs
	// some fails.
	NoSpace bool
	// ArchiveProblem describes why a primary has not been able to archive its WAL for some time, or
	// is "". The text stays the same while the problem lasts.
	ArchiveProblem string
	// WritesRefused describes why a primary refuses writes that any promoted standby would refuse too,
	// or is "". The cause is a wraparound limit of transaction IDs or multixact IDs.
	WritesRefused string
	// XIDAge and MultiXactAge are the ages of a primary's oldest unfrozen transaction ID and multixact
	// ID. PostgreSQL stops assigning IDs shortly before an age reaches 2^31. A controller may leave
	// them zero.
	XIDAge, MultiXactAge int
	// Recovering is the WAL file that recovery has reached according to the title of the startup
	// process, or "" if that is unavailable. It shows progress during a long startup.
	Recovering string
	// Recovery is the progress of the WAL replay that a starting server must finish before it
	// accepts clients. Recovery.How is "recovery" and Recovery.From is empty. Recovery is zero if
	// the progress is unknown.
	Recovery Copying

	Version  int    // server_version_num, such as 150018
	SystemID string // the system identifier, in decimal
	Role     Role
	// NoSessions is true for a consistent standby that gives the controller no new session. If
	// SessionFailure is zero, the standby has started from a checkpoint that was taken during a
	// transaction with more than 64 subtransactions. It then refuses every connection until it replays
	// the end of that transaction or is promoted.
	//
	// Such a standby is HealthAlive: it streams, acknowledges commits, and can vote and be promoted.
	// Unless an older session still works, its status comes from its files and processes. Received
	// and Replayed are then both the end of its last complete record, GateOpen is false, and it
	// reports no senders, slots or pending settings. Operations that need a session fail, namely
	// EnsureSlots, Checkpoint and OpenGate.
	NoSessions bool
	// SessionFailure is set if a primary or standby has finished starting, but the controller's new
	// sessions fail or hang. Clients may be unaffected.
	SessionFailure SessionFailure

	// Timeline is the timeline of the last durable byte of WAL. It is read from the WAL itself,
	// because on a standby the SQL functions either fail or lag behind.
	Timeline Timeline
	// Lineage is Timeline together with its history file, if one exists. Two promotions that used
	// the same timeline ID can be told apart by their switch points.
	Lineage Lineage
	// Flushed is the WAL flush position of a primary. It is zero on a standby.
	Flushed LSN
	// Writes is a counter of a primary that changes soon after a client has written. The WAL
	// position cannot show that, because SelfCheck writes too. A controller may leave it zero.
	Writes uint64
	// ProtectsCommits is true if a commit keeps waiting for the standbys when its client cancels it.
	ProtectsCommits bool
	// WaitingCommit is the lowest transaction ID whose commit is waiting for the primary's standbys, or
	// zero if there is none. A controller may leave it zero.
	WaitingCommit uint64
	// Received is the position up to which a standby's walreceiver has received and flushed WAL
	// since the server started. It is valid only if ReceivedValid is true: after a restart, the
	// position is unknown until streaming begins (rule X6 in package pgtest).
	Received      LSN
	ReceivedValid bool
	// Replayed is the replay position of a standby.
	Replayed     LSN
	ReplayPaused bool
	// LowLimits lists the parameters, such as max_connections, that are lower on a running standby
	// than the WAL that it has reached requires. The standby then keeps its stream but replays
	// nothing, and exits if replay is resumed (rule C29 in package pgtest). Its next start raises
	// them.
	LowLimits []string
	// OldestWAL is the start of the WAL that a Witness keeps. It is zero on other servers.
	OldestWAL LSN

	Receiver *Receiver   // the walreceiver; nil if none is streaming
	Upstream string      // the server's primary_conninfo, without the password
	Sync     SyncSetting // the server's synchronous_standby_names
	Senders  []Walsender // connected standbys, sorted by name and then PID
	Slots    []string    // physical replication slots, sorted
	// SlotsFrom maps each slot to the oldest LSN that it retains, or to zero if it retains no WAL.
	SlotsFrom map[string]LSN
	Logical   Logical  // logical slots and subscriptions
	GateOpen  bool     // whether client access is open
	Pending   []string // settings that are pending a restart, sorted
	// Overridden lists the managed settings that were overridden by ALTER SYSTEM or in a
	// configuration file, sorted. The controller restores its own values.
	Overridden []string
	Startup    string    // the startup process's wait event in pg_stat_activity
	Postgres   int       // the postmaster's PID; 0 if there is none
	StartedAt  time.Time // pg_postmaster_start_time()

	// Boot identifies the current boot of the host. Unflushed writes survive the exit of a process
	// but may not survive a reboot. Files identifies the files of the data directory and changes
	// when they are restored from a copy. Both are "" if the operating system does not provide the
	// information.
	Boot, Files string
}

// Ended reports whether all server processes have exited.
func (s Status) Ended() bool { return s.Process == ProcessStopped || s.Process == ProcessCrashed }

// IsPrimary reports whether the server is running, responsive and not in recovery.
func (s Status) IsPrimary() bool { return s.Health == HealthAlive && s.Role == RolePrimary }

// IsStandby reports whether the server is running, responsive and in recovery.
func (s Status) IsStandby() bool { return s.Health == HealthAlive && s.Role == RoleStandby }

// Held returns the end of the server's durable WAL. On a primary, that is the flush position. On a
// standby, it is the greater of the received position (if valid) and the replay position. To vote
// in an election, use [Fencer.Position] instead, because the position is final only after fencing.
func (s Status) Held() Position {
	lsn := s.Flushed
	if s.Role != RolePrimary {
		lsn = s.Replayed
		if s.ReceivedValid {
			lsn = max(lsn, s.Received)
		}
	}
	return Position{Timeline: s.Timeline, LSN: lsn}
}

// Standing returns the status without the fields that change constantly in normal operation, such
// as WAL positions and sample times.
func (s Status) Standing() Status {
	s.SampledAt = time.Time{}
	s.AnsweredAt = time.Time{}
	s.Flushed = 0
	s.Writes = 0
	s.Received = 0
	s.Replayed = 0
	s.OldestWAL = 0
	s.Startup = ""
	s.SlotsFrom = nil
	s.XIDAge = 0
	s.MultiXactAge = 0
	s.WaitingCommit = 0
	s.Senders = slices.Clone(s.Senders)
	for i := range s.Senders {
		s.Senders[i].Flush = 0
		s.Senders[i].Replay = 0
	}
	return s
}

// Delayed reports whether a standby is delaying a commit because of recovery_min_apply_delay. Such
// a standby does not start streaming until it has replayed all of its local WAL.
func (s Status) Delayed() bool { return s.Role == RoleStandby && s.Startup == StartupDelays }

// Conflicts reports whether queries on a standby are blocking the replay of the next record, as
// max_standby_streaming_delay allows. Like a delayed standby, such a standby does not start
// streaming while replay is blocked.
func (s Status) Conflicts() bool {
	switch s.Startup {
	case "RecoveryConflictSnapshot", "RecoveryConflictTablespace",
		"relation",                   // a table lock
		"BufferPin", "BufferCleanup": // BufferCleanup since PostgreSQL 19
		return s.Role == RoleStandby
	default:
		return false
	}
}

// Backlog returns the number of bytes that a standby has received but not replayed. It returns zero
// if that is unknown; see ReceivedValid.
func (s Status) Backlog() LSN {
	if !s.ReceivedValid || s.Received <= s.Replayed {
		return 0
	}
	return s.Received - s.Replayed
}

// Streams reports whether the walreceiver is streaming.
func (s Status) Streams() bool { return s.Receiver != nil && s.Receiver.State == "streaming" }

// StreamsFrom reports whether the walreceiver is streaming from the given server. After a standby
// is pointed at a new server, it briefly keeps streaming from the previous one.
func (s Status) StreamsFrom(up Upstream) bool {
	return s.Streams() && s.Receiver.Host == up.Host && s.Receiver.Port == up.Port
}

// Receiver is a row of pg_stat_wal_receiver.
type Receiver struct {
	State    string // status, such as "streaming"
	Host     string // sender_host
	Port     int    // sender_port
	Slot     string
	Timeline Timeline // received_tli
	PID      int      // changes whenever the standby reconnects
}

// Walsender is a row of pg_stat_replication.
type Walsender struct {
	PID      int
	Name     string // application_name
	State    string // "streaming", "catchup", "backup", ...
	Flush    LSN    // zero if unknown
	Replay   LSN
	Sync     string // sync_state: "async", "potential", "sync", "quorum"
	Priority int    // sync_priority
}

// SyncView is the state of synchronous replication as seen by a new session. It shows whether the
// postmaster has reloaded its configuration, and includes the state of each walsender.
type SyncView struct {
	Setting SyncSetting
	Flush   LSN // pg_current_wal_flush_lsn() in the same sample; zero on a standby
	Senders []Walsender
}

// FlushedBy returns the highest LSN of the primary that enough standbys of a setting have flushed, or
// zero if too few of them are connected. For an empty setting, that is the primary's flush position.
func (v SyncView) FlushedBy(setting SyncSetting) LSN {
	if setting.Empty() {
		return v.Flush
	}
	var flushed []LSN
	for _, name := range setting.Names {
		var positions []LSN
		for _, sender := range v.Senders {
			if sender.Name == name {
				positions = append(positions, sender.Flush)
			}
		}
		if len(positions) > 0 { // only one connection with this name can be the member, so the lowest position counts
			flushed = append(flushed, slices.Min(positions))
		}
	}
	if len(flushed) < setting.K {
		return 0
	}
	slices.Sort(flushed)
	return min(v.Flush, flushed[len(flushed)-setting.K])
}

// OnDisk describes the data directory of a stopped server, based on the control file and the WAL.
type OnDisk struct {
	SystemID string
	Version  string // major version, such as "15"
	Clean    bool   // shut down cleanly, as a primary or in recovery
	State    string // pg_controldata's cluster state, such as "in production"
	Standby  bool   // will start as a standby
	// Timeline is the timeline of the last checkpoint. After a clean shutdown, it is also the
	// current timeline of the data.
	Timeline Timeline
	// Checkpoint is the position of the last checkpoint, or zero if it is unknown. Every run of a
	// primary that ends with a clean shutdown changes it.
	Checkpoint LSN
	// Unlogged indicates that a primary that was shut down cleanly may have unlogged tables. A start as
	// a standby would empty them.
	Unlogged bool
	// Unreplayed is the number of bytes of WAL that a primary must replay when it starts. It is
	// zero after a clean shutdown, and if the amount is unknown.
	Unreplayed uint64
	// Kept indicates that this data is a copy made by CloneBeside and that the previous data is
	// still retained.
	Kept bool
	// FormerSync is the synchronous_standby_names that the server had before the controller adopted it.
	FormerSync string
}

// Promotion is the result of a promotion.
type Promotion struct {
	Timeline Timeline // as reported by the server after the promotion
	SwitchAt LSN      // where the new timeline begins
	History  History  // history of the new timeline; the last entry is SwitchAt
	GateOpen bool     // whether client access is open
}

// Remote describes another server, as reported over the replication protocol.
type Remote struct {
	SystemID string
	Lineage  Lineage // the server's timeline and its history
	Flushed  LSN
	Standby  bool
	// CheckpointTimeline is the timeline in the server's control file. A rewind source must have
	// completed its first checkpoint on its current timeline.
	// A controller that cannot run SQL on the server reports Lineage.Timeline, and Rewind
	// checks again.
	CheckpointTimeline Timeline
}

// Copying is the progress of a rewind or clone.
type Copying struct {
	How   string    // "rewind", "clone" or "archive"; "recovery" in Status
	From  string    // host and port of the source
	Since time.Time // start time, by the controller's clock
	Done  uint64    // bytes copied
	Total uint64    // estimated total bytes; zero until known
}

// Upstream identifies the server that a standby streams from and the name that the standby uses.
// The zero value means that there is no upstream, so the standby is fenced.
type Upstream struct {
	Host string
	Port int
	Name string // application_name: node name and incarnation
	Slot string // physical slot; "" for none
	// NoDelay makes the standby replay WAL immediately, regardless of recovery_min_apply_delay and
	// max_standby_streaming_delay. Queries that conflict with replay are canceled.
	NoDelay bool `json:",omitempty"`
}

// IsZero reports whether there is no upstream.
func (u Upstream) IsZero() bool { return u == Upstream{} }

// Address returns "host:port" for display, or "nowhere" if there is no upstream.
func (u Upstream) Address() string {
	if u.IsZero() {
		return "nowhere"
	}
	return u.Host + ":" + strconv.Itoa(u.Port)
}
