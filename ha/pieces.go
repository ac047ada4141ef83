package ha

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/syncrep"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// This file exports the five pieces. They are implemented in smaller packages so that a program can
// link only the one that it uses.

// Locker holds named locks in a store. Each acquisition returns a [Lease] with a fencing token and
// a context that ends before the lock can pass to another holder. Create one with [NewLocker].
//
// Its main methods are:
//
//   - [lock.Locker.Run] runs a job on one holder at a time, and restarts it after a lost lease.
//   - [lock.Locker.Hold] and [lock.Locker.TryHold] run a function once, while the lock is held.
//   - [lock.Locker.Acquire] and [lock.Locker.TryAcquire] return a Lease, which the caller releases.
//   - [lock.Locker.Close] releases all locks.
//
// For details, run "go doc github.com/pghad/pghad/dcs/lock Locker", or see [lock.Locker].
type Locker = lock.Locker

// Types that a [Locker] uses.
type (
	// LockerConfig configures a Locker. Only Store is required. TTL, RenewEvery, Margin, Request and
	// MaxDrift should be those of the node's Timing. See [lock.LockerConfig] for all fields.
	LockerConfig = lock.LockerConfig
	// Lease represents one acquisition of a lock. Its main methods are Context, Check, Token, Guard
	// and Release; see [lock.Lease].
	Lease = lock.Lease
	// HeldError reports who holds a lock that could not be acquired.
	HeldError = lock.HeldError
)

// NewLocker validates cfg and returns a Locker. The caller must close it. A program that needs only
// locks can import package lock instead, which has the same function.
func NewLocker(cfg LockerConfig) (*Locker, error) { return lock.NewLocker(cfg) }

// QuorumTracker keeps the primary's synchronous_standby_names consistent with the quorum recorded
// in the store, so that the record never claims more copies of a commit than exist. It runs on the
// leader, where it adds streaming replicas to the quorum and removes failed ones. It also works
// with a primary that another tool manages. Create one with [NewQuorumTracker].
//
// Its main methods are:
//
//   - [syncrep.QuorumTracker.Step] performs the changes that are due. Call it about once a second.
//   - [syncrep.QuorumTracker.Observe] reads the input of Step. With an [Instance], use [Primary]
//     instead.
//   - [syncrep.QuorumTracker.Forget] must follow each restart of the server. An Instance calls it.
//   - [syncrep.QuorumTracker.Reconfigure] changes the replication mode.
//   - [syncrep.QuorumTracker.Confirmed] returns the WAL position that every election preserves.
//     Pass it to [pg.ConsumerKeeper] to hold back logical replication consumers. An Instance does
//     that.
//   - [syncrep.QuorumTracker.Close] ends the work of a term.
//
// For details, run "go doc github.com/pghad/pghad/ha/syncrep QuorumTracker", or see
// [syncrep.QuorumTracker].
type QuorumTracker = syncrep.QuorumTracker

// Types that a [QuorumTracker] uses.
type (
	// QuorumTrackerConfig configures a QuorumTracker. Store, Keys, Postgres and Self are required.
	// Self is Memory.State().Member(name), and an Instance keeps it up to date.
	// Take RemovalDelay and Request from the Timing. See [syncrep.QuorumTrackerConfig] for all fields.
	QuorumTrackerConfig = syncrep.QuorumTrackerConfig
	// QuorumSeen is the input of a step: the recorded quorum and the available replicas. See
	// [syncrep.QuorumSeen] for its fields.
	QuorumSeen = syncrep.QuorumSeen
	// Replica describes a replica that can become a quorum member.
	Replica = syncrep.Replica
	// LeaderLock proves that the caller is the leader. A *Lease implements it.
	LeaderLock = syncrep.LeaderLock
	// QuorumReport is the result of a step.
	QuorumReport = syncrep.QuorumReport
	// QuorumStepInfo describes one change of the quorum.
	QuorumStepInfo = syncrep.QuorumStepInfo
)

// NewQuorumTracker validates cfg and returns a QuorumTracker. The caller must close it.
func NewQuorumTracker(cfg QuorumTrackerConfig) (*QuorumTracker, error) {
	return syncrep.NewQuorumTracker(cfg)
}

// Elector takes part in elections on behalf of one node. It isolates the local standby, votes with
// its WAL position, and acquires the leader lock if the node wins. Create one with [NewElector].
// [Instance.Vote] runs it for you, and begins the term after a win.
//
// Its main methods are:
//
//   - [leadership.Elector.Step] performs one action. Call it with the result of [ReadRecords] while
//     the cluster has no leader. Its [Outcome] has an [Office] if this node has won.
//   - [leadership.Elector.Leave] gives up the coordination of an election. Call it when you stop
//     calling Step.
//   - [leadership.Elector.Reconfigure] changes the priority and the limits.
//
// For details, run "go doc github.com/pghad/pghad/ha/leadership Elector", or see
// [leadership.Elector].
type Elector = leadership.Elector

// ElectorConfig configures an [Elector]. Store, Locker, Keys, Postgres, Memory and Name are
// required.
type ElectorConfig struct {
	Store    dcs.Store
	Locker   *lock.Locker // acquires the leader lock if this node wins
	Keys     record.Keys
	Postgres Voter
	Memory   *Memory
	Name     string // of this node

	// Priority decides between nodes with the same WAL position. The higher value wins.
	Priority int
	// NoFailover lets the node vote but never win.
	NoFailover bool
	// MaxLag limits the WAL, in bytes, that an automatic failover may lose in async mode. The default
	// is DefaultMaxLag.
	MaxLag uint64
	// MinInterval is the minimum time between automatic failovers, unless the leader reports that its
	// server has stopped. The default is no limit.
	MinInterval time.Duration
	// Refuse, if set, returns the reason why this node must not start a failover, or "" to allow it.
	// See [Policy].Failover.
	Refuse func(now record.Cluster) string

	// An [Instance] sets the following four fields.

	// Upstream returns the connection settings of another node's server. If it is set and Postgres is
	// a Streamer, this node can catch up from a more advanced node that is not allowed to win.
	Upstream func(now record.Cluster, node string) (pg.Upstream, error)
	// Promised, if set, returns how long this node is still bound by a promise not to vote.
	Promised func() time.Duration
	// Delayed, if set, reports whether the server has WAL whose replay is delayed on purpose. Such a
	// node wins only if no other node can.
	Delayed func() bool
	// Failed, if set, returns the number of elections that this node has won since the cluster last
	// accepted connections. Other nodes are then preferred.
	Failed func() int

	Timing  Timing
	Clock   clock.Clock      // default: the system clock
	Wall    func() time.Time // for timestamps in records; default: the system clock
	Rand    io.Reader        // for nonces; default: crypto/rand
	Logger  *slog.Logger     // default: discard
	Events  Events           // only Events.Election is called
	Effects Effects
}

// Types that an [Elector] uses.
type (
	// Voter is the part of a PostgresController that an Elector needs.
	Voter = leadership.Voter
	// Streamer is an optional interface of a Voter that can stream missing WAL from another node.
	Streamer = leadership.Streamer
	// Outcome is the result of a step. Its Office is set if this node has become the leader.
	Outcome = leadership.Outcome
	// Office represents this node's leadership for one term: the lease on the leader lock, the
	// reserved timeline and the recorded quorum.
	Office = leadership.Office
	// ElectionInfo describes one step of an election.
	ElectionInfo = leadership.ElectionInfo
)

// NewElector validates cfg and returns an Elector.
func NewElector(cfg ElectorConfig) (*Elector, error) {
	//nolint:staticcheck // deprecated for other callers, in favor of this function
	return leadership.NewElector(leadership.ElectorConfig{
		Store:       cfg.Store,
		Locker:      cfg.Locker,
		Keys:        cfg.Keys,
		Postgres:    cfg.Postgres,
		Memory:      cfg.Memory,
		Name:        cfg.Name,
		Priority:    cfg.Priority,
		NoFailover:  cfg.NoFailover,
		MaxLag:      cfg.MaxLag,
		MinInterval: cfg.MinInterval,
		Refuse:      cfg.Refuse,
		Upstream:    cfg.Upstream,
		Promised:    cfg.Promised,
		Delayed:     cfg.Delayed,
		Failed:      cfg.Failed,
		Timing:      cfg.Timing,
		Clock:       cfg.Clock,
		Wall:        cfg.Wall,
		Rand:        cfg.Rand,
		Logger:      cfg.Logger,
		Effects:     cfg.Effects,
		OnStep:      cfg.Events.Election,
	})
}

// SwitchoverCoordinator carries out a requested switchover on the leader. It waits for the target
// to catch up, stops the primary, verifies that the target has all WAL, and hands over the term.
// The target's [Elector] then takes over. Requests come from an Operator of package
// [github.com/pghad/pghad/ha/admin]. Create one with [NewSwitchoverCoordinator].
//
// Its main methods are:
//
//   - [leadership.SwitchoverCoordinator.Step] performs one action, or none if no switchover is due.
//     If the outcome has Again, observe again before doing anything else. If it has HandedOver,
//     release the leader lock. An [Instance] does that.
//   - [leadership.SwitchoverCoordinator.Pledged] reports whether the node has already given up its
//     term when Step has failed. [leadership.SwitchoverCoordinator.Resolve] then finds out whether
//     the handover took effect. An Instance calls both.
//   - [leadership.SwitchoverCoordinator.Close] ends the work of a term.
//
// For details, run "go doc github.com/pghad/pghad/ha/leadership SwitchoverCoordinator", or see
// [leadership.SwitchoverCoordinator].
type SwitchoverCoordinator = leadership.SwitchoverCoordinator

// SwitchoverConfig configures a [SwitchoverCoordinator]. Store, Keys, Postgres, Memory and Name are
// required.
type SwitchoverConfig struct {
	Store    dcs.Store
	Keys     record.Keys
	Postgres Leaver
	Memory   *Memory
	Name     string // of this node

	// DrainingClients, if set, lets the wait for open transactions end early. See the field of
	// [NodeConfig] with that name.
	DrainingClients func() (busy, unconfirmed bool)

	// Tracker is the node's QuorumTracker, if it has one. A switchover does not stop the server while
	// a change of the quorum has an unknown outcome, because that change could make the handover fail.
	// An [Instance] sets this field.
	Tracker *QuorumTracker
	// OnShutdown, if set, is called before the server is stopped, which can block Step for minutes,
	// and the function that it returns is called afterward. The shutdown is abandoned if the returned
	// context, which must be derived from ctx, is canceled. An [Instance] sets this field.
	OnShutdown func(ctx context.Context) (_ context.Context, end func())

	Timing  Timing
	Clock   clock.Clock      // default: the system clock
	Wall    func() time.Time // decides when a scheduled switchover is due; default: the system clock
	Rand    io.Reader        // for nonces; default: crypto/rand
	Logger  *slog.Logger     // default: discard
	Events  Events           // only Events.Switchover is called
	Effects Effects
}

// Types that a [SwitchoverCoordinator] uses.
type (
	// Leaver is the part of a PostgresController that a SwitchoverCoordinator needs.
	Leaver = leadership.Leaver
	// SwitchoverSeen is the input of a step: the current records and the server's status. See
	// [leadership.SwitchoverSeen] for its fields.
	SwitchoverSeen = leadership.SwitchoverSeen
	// SwitchoverOutcome is the result of a step.
	SwitchoverOutcome = leadership.SwitchoverOutcome
	// SwitchoverInfo describes one phase of a switchover.
	SwitchoverInfo = leadership.SwitchoverInfo
)

// NewSwitchoverCoordinator validates cfg and returns a SwitchoverCoordinator. The caller must close
// it when the term ends.
func NewSwitchoverCoordinator(cfg SwitchoverConfig) (*SwitchoverCoordinator, error) {
	//nolint:staticcheck // deprecated for other callers, in favor of this function
	return leadership.NewSwitchoverCoordinator(leadership.SwitchoverConfig{
		Store:           cfg.Store,
		Keys:            cfg.Keys,
		Postgres:        cfg.Postgres,
		Memory:          cfg.Memory,
		Name:            cfg.Name,
		DrainingClients: cfg.DrainingClients,
		Tracker:         cfg.Tracker,
		OnShutdown:      cfg.OnShutdown,
		Timing:          cfg.Timing,
		Clock:           cfg.Clock,
		Wall:            cfg.Wall,
		Rand:            cfg.Rand,
		Logger:          cfg.Logger,
		Effects:         cfg.Effects,
		OnPhase:         cfg.Events.Switchover,
	})
}

// Candidates returns the quorum members as possible switchover targets, with their replication
// state as reported by the primary.
func Candidates(now record.Cluster, primary pg.Status) []switchover.Candidate {
	return clusterstate.Candidates(now, primary)
}

// Types for the state that a node must keep across restarts.
type (
	// LocalState is that state. It includes the highest term that the node has promised.
	LocalState = localstate.LocalState
	// OfficeMark identifies one acquisition of the leader lock.
	OfficeMark = localstate.OfficeMark
	// Disk stores a LocalState durably. FileDisk returns one.
	Disk = localstate.Disk
	// Memory holds a LocalState, which its State method returns, and writes every change to its Disk.
	// All pieces of a node must share one. OpenMemory returns it.
	Memory = localstate.Memory
)

// FileDisk returns a Disk that stores the state in files in dir. It creates dir if necessary.
func FileDisk(dir string) (Disk, error) { return localstate.FileDisk(dir) }

// OpenMemory loads the node's state from disk.
func OpenMemory(disk Disk) (*Memory, error) { return localstate.OpenMemory(disk) }

// Types for communication between nodes, and for tests.
type (
	// Peers sends requests directly to other nodes, bypassing the store. Package ha/api implements it
	// over HTTP.
	Peers = leadership.Peers
	// PeerProber is an optional interface of Peers that checks whether a node is reachable.
	PeerProber = leadership.PeerProber
	// Peer is the address of a node.
	Peer = leadership.Peer
	// PromiseRequest asks a quorum member not to vote for an interval.
	PromiseRequest = leadership.PromiseRequest
	// Promise is the member's response.
	Promise = leadership.Promise
	// Effects holds hooks that run before and after each external effect, so that a test can kill the
	// process at exactly that point.
	Effects = leadership.Effects
)

// Errors of the pieces, for use with errors.Is.
var (
	// ErrHeld indicates that another lease holds the lock.
	ErrHeld = lock.ErrHeld
	// ErrExpired indicates that a lease was not renewed in time.
	ErrExpired = lock.ErrExpired
	// ErrLockLost indicates that the lock's key was deleted or replaced.
	ErrLockLost = lock.ErrLockLost
	// ErrUnhealthy indicates that LockerConfig.HealthCheck failed.
	ErrUnhealthy = lock.ErrUnhealthy
	// ErrReleased indicates that the lease was released.
	ErrReleased = lock.ErrReleased
	// ErrOverrun indicates that work was still running after its lease had ended.
	ErrOverrun = lock.ErrOverrun
	// ErrClosed indicates that the piece has been closed.
	ErrClosed = lock.ErrClosed

	// ErrPledged indicates that the node's promised term rules out the requested one.
	ErrPledged = localstate.ErrPledged
	// ErrRolledBack indicates that the local data is behind a position that the node once had.
	ErrRolledBack = leadership.ErrRolledBack
	// ErrUnrecordedTimeline indicates that the local data is on a timeline that no term started.
	ErrUnrecordedTimeline = leadership.ErrUnrecordedTimeline
	// ErrNoQuorumRecord indicates that the store has no quorum record.
	ErrNoQuorumRecord = syncrep.ErrNoQuorumRecord
	// ErrNotRecordedPrimary indicates that the quorum record names another primary.
	ErrNotRecordedPrimary = syncrep.ErrNotRecordedPrimary
)

const (
	// DefaultMaxLag is the default of ElectorConfig.MaxLag, 1 MiB.
	DefaultMaxLag = leadership.DefaultMaxLag
	// DefaultAdmissionLag is the default of QuorumTrackerConfig.MaxLag, 16 MiB.
	DefaultAdmissionLag = syncrep.DefaultAdmissionLag
)

// PostgresController controls the local PostgreSQL server: it starts, stops, isolates, promotes,
// rewinds and clones it. pgctl.New returns a controller for a real server, and package pg/pgtest
// provides a modeled one. Each method verifies its result before it returns, and can be retried.
//
// Its main methods are:
//
//   - Status and WaitChange ([pg.Observer]) report the state of the server.
//   - Init, StartStandby, StartPrimary and Stop ([pg.Starter]) create, start and stop it.
//   - Fence and Position ([pg.Fencer]) isolate a standby and read the end of its WAL.
//   - Promote ([pg.Promoter]) promotes a standby, and OpenGate ([pg.Gatekeeper]) opens client
//     access.
//   - Follow ([pg.Follower]) points a standby at its upstream.
//   - Rewind and Clone ([pg.Rebuilder]) replace the data.
//   - SetSync ([pg.SyncSetter]) sets synchronous_standby_names.
//
// An [Instance] makes these calls in a safe order, so do not change its server directly. For
// details, run "go doc github.com/pghad/pghad/pg Controller", or see [pg.Controller].
type PostgresController = pg.Controller

// The interfaces that make up a [PostgresController]. Each piece needs only some of them.
type (
	// Observer reports the state of the server.
	Observer = pg.Observer
	// Starter starts and stops the server.
	Starter = pg.Starter
	// Yielder stops a primary so that another server can continue from the end of its WAL.
	Yielder = pg.Yielder
	// Fencer stops a standby from receiving WAL during an election.
	Fencer = pg.Fencer
	// Promoter promotes a fenced standby.
	Promoter = pg.Promoter
	// Follower points a standby at its upstream server.
	Follower = pg.Follower
	// Rebuilder rewinds or re-clones the local data from another server.
	Rebuilder = pg.Rebuilder
	// SyncSetter reads and changes synchronous_standby_names.
	SyncSetter = pg.SyncSetter
	// SlotKeeper manages replication slots.
	SlotKeeper = pg.SlotKeeper
	// Gatekeeper opens and closes client access.
	Gatekeeper = pg.Gatekeeper
)

// Optional interfaces of a [PostgresController].
type (
	// StreamChecker diagnoses why a standby is not streaming.
	StreamChecker = pg.StreamChecker
	// AccessKeeper ensures that the servers can connect to each other.
	AccessKeeper = pg.AccessKeeper
	// Pinger checks whether another server responds.
	Pinger = pg.Pinger
	// DeadlineSetter has a guard stop the server at a deadline, even if this process cannot.
	DeadlineSetter = pg.DeadlineSetter
	// DeadlineShortener is a DeadlineSetter that can also move the deadline earlier.
	DeadlineShortener = pg.DeadlineShortener
)

// Timing contains the intervals and timeouts of a node. All nodes of a cluster should use the same
// values. A zero field selects the default, and the Defaults method fills those in. The fields are
// TTL, RenewEvery, Margin, Observe, Request, RemovalDelay, ElectionTimeout, Silence and MaxDrift;
// see [timing.Timing].
type Timing = timing.Timing

// Default values that Timing.Defaults applies.
const (
	DefaultTTL             = timing.DefaultTTL             // 10 s
	DefaultRenewEvery      = timing.DefaultRenewEvery      // 3 s
	DefaultMargin          = timing.DefaultMargin          // 2 s
	DefaultObserve         = timing.DefaultObserve         // 1 s
	DefaultRequest         = timing.DefaultRequest         // 2 s
	DefaultRemovalDelay    = timing.DefaultRemovalDelay    // 5 s
	DefaultElectionTimeout = timing.DefaultElectionTimeout // 10 s
	DefaultSilence         = timing.DefaultSilence         // 1 s
	DefaultMaxDrift        = timing.DefaultMaxDrift        // 1 %
)
