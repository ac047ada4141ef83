package pg

import (
	"context"
	"time"
)

// Controller controls one local PostgreSQL server. Package pg/pgctl implements it for a real server.
// To change or observe a controller, embed it in a struct or use [Trace]. To write a new one, embed
// [Unsupported], implement the remaining methods, and test it with package pg/pgtest.
//
// Every method returns when its context is done. An interrupted operation may have been partly
// carried out and is safe to retry. Unless documented otherwise, a method is not called while
// another one is running. Stop may always be called and takes precedence: the other method returns
// an error, and no server process remains once Stop returns nil.
//
// References such as (X4) identify rules of PostgreSQL's behavior. The pg/pgtest documentation
// lists these rules, and its conformance suite checks them against both the model and real servers.
type Controller interface {
	// Observing the server.

	// Supports reports whether the controller has a feature. It returns false for a feature that it
	// does not know. It must not block, and may be called at any time. Only the result for
	// FeatureCatchUp may change.
	Supports(feature Feature) bool

	// Status queries the server once over a persistent connection. An unresponsive server is not an
	// error; it is reported in the Health field. An error means that even the server process could
	// not be inspected.
	Status(ctx context.Context) (Status, error)

	// WaitChange blocks until Status.Generation differs from the seen argument, which means that
	// the postmaster has started or exited, and returns the new generation. It is event-driven and
	// does not poll.
	WaitChange(ctx context.Context, seen uint64) (uint64, error)

	// OnDisk inspects the data directory of a stopped server. It returns ErrNoData if the directory
	// is empty or missing, and ErrIncompleteCopy if a rewind or clone was interrupted.
	//
	// While the server is running, OnDisk must not change any file or wait for the server. It
	// either returns an error or reports at least State and Standby.
	OnDisk(ctx context.Context) (OnDisk, error)

	// SelfCheck performs a write with synchronous_commit = local to verify that a primary can still
	// write (rule X12 in package pgtest).
	//
	// The write is never canceled. If ctx expires first, the write continues in the background.
	// Once that write has succeeded, the next call succeeds too, provided that the server accepts
	// connections. A disk that stalls repeatedly but completes writes in between is therefore not
	// mistaken for a disk that has been stuck the whole time.
	//
	// An error can cause a failover. A server that refuses writes because of replicated state
	// passes the check as long as it can flush WAL, and reports the refusal in
	// Status.WritesRefused.
	SelfCheck(ctx context.Context) error

	// CheckProgress starts a write to the disks of a running primary or standby. It returns an error only
	// if a disk or the server has demonstrably done no work by the time ctx is done. A disk that completes
	// other writes, and a server that lacks CPU time, are not hung. It must return when ctx is done even if
	// the disk hangs, and may be called while another method is running.
	//
	// Errors for Timing.Hang in a row can cause a failover. It requires FeatureProgress.
	CheckProgress(ctx context.Context) error

	// Starting and stopping.

	// Init creates a data directory with initdb and sets up the managed settings and the
	// replication role. It fails if the directory is not empty.
	Init(ctx context.Context) error

	// StartStandby starts the server as a standby of the given upstream. With the zero Upstream,
	// the standby is fenced, which means that it receives no WAL. StartStandby first removes the
	// placeholder history files (see Promote) of any interrupted promotion. It returns once the
	// server accepts the controller's connection or is found to accept none (see
	// Status.NoSessions), which takes as long as recovery does. It returns an error if the server
	// exits.
	StartStandby(ctx context.Context, up Upstream) error

	// StartPrimary starts the server as a primary on its current timeline. The given synchronous
	// replication setting is in effect from the start, and client access is closed until OpenGate.
	// StartPrimary checks the write lease (warrant) immediately before the server begins to accept
	// writes.
	StartPrimary(ctx context.Context, warrant Warrant, setting SyncSetting) error

	// Stop stops the server and returns nil once all of its processes have exited. If ctx expires
	// during a fast shutdown, the shutdown continues. An immediate shutdown escalates to SIGKILL
	// automatically. Stop returns nil if the server is already stopped.
	Stop(ctx context.Context, mode StopMode) error

	// Yield shuts down a primary for a switchover. It performs a fast shutdown (see StopFast) and
	// sends all WAL, including the shutdown checkpoint, to the target standby. The "to" argument is
	// the target's application_name. Yield terminates the walsenders of other standbys that would
	// delay the shutdown. A nil error means that the server shut down cleanly and that all of its
	// processes have exited. The returned position is the end of the shutdown checkpoint. The
	// caller must confirm with Identify that the target has flushed up to that position. If "to" is
	// empty, there is no target, and no standby may delay the shutdown.
	//
	// ErrNotStopped means that the target was found to be unsuitable before the shutdown began, and
	// that the primary is still serving. If ctx expires after the shutdown has begun, the shutdown
	// continues; see Stop.
	Yield(ctx context.Context, to string) (Position, error)

	// OpenGate returns once the server accepts new client connections. It returns nil if client
	// access is already open.
	//
	// A server that is started or promoted as a primary accepts only controller and replication
	// connections until then (see Promote for an exception). A server that is started as a standby
	// accepts clients.
	OpenGate(ctx context.Context) error

	// CloseGate returns once the server rejects new client connections and all client sessions have
	// been terminated. A standby with client access already closed can be promoted faster.
	CloseGate(ctx context.Context) error

	// Elections and promotion.

	// Fence stops a standby from receiving WAL, so that its position cannot change while an
	// election relies on it. It clears the upstream and returns nil once it has verified that no
	// more WAL can arrive: a new session shows no upstream and no restore command, there is no
	// walreceiver process, and the startup process has replayed all local WAL and is waiting to
	// retry (rules X1 and X2 in package pgtest). If necessary, Fence terminates the walreceiver or
	// restarts the server. A stopped server is started as a fenced standby. A standby that accepts
	// no session is fenced only if it has had no upstream since it started, and is restarted
	// otherwise.
	Fence(ctx context.Context) error

	// Position returns the end of the last complete WAL record on a fenced standby. It verifies the
	// fence again and returns ErrNotFenced if the server is not fenced.
	//
	// A segment switch record ends at the end of its segment, even if the padding is incomplete.
	Position(ctx context.Context) (Position, error)

	// DropSenders terminates the walsenders that are running when it is called and waits for them
	// to exit. A standby that is about to be promoted may have walsenders that have not yet applied
	// the synchronous setting for the new term.
	DropSenders(ctx context.Context) error

	// Promote promotes a fenced standby to primary. The next argument is the ID of the new
	// timeline.
	//
	// Promote normally closes client access and terminates all client sessions, unless all of the
	// standby's WAL is known to be durable. The kept argument is the position up to which the WAL
	// is stored on enough other servers to satisfy a synchronous commit, or zero if that position
	// is unknown. If it covers all of the standby's WAL, clients cannot read anything that might
	// later be lost. In that case client access stays open if it was open, and existing sessions
	// continue. A standby that accepts no session is always promoted with client access closed.
	//
	// If PostgreSQL would otherwise select a lower timeline ID, Promote writes placeholder history
	// files, which only mark the IDs in between as used. It checks the write lease (warrant)
	// immediately before promoting, and queries the resulting timeline afterward. If that is not
	// the requested timeline, Promote stops the server and returns ErrWrongTimeline.
	//
	// Once the promotion has begun, canceling ctx no longer interrupts it. Only the controller's
	// own timeout for a promotion without progress does, by stopping the server. Promote also
	// succeeds if the server is already the primary on the requested timeline.
	Promote(ctx context.Context, warrant Warrant, next Timeline, kept Position) (Promotion, error)

	// Replication.

	// Follow points a running standby at the given upstream by reloading its configuration. It
	// returns once a new session shows the setting and does not wait for streaming to start.
	//
	// Follow restarts the standby instead in two cases, and may then return during recovery. One is
	// a fenced standby with an incomplete record that crosses a segment boundary, or with the
	// history of a timeline that it has not reached. Those are discarded, so that streaming
	// continues from Position. The other is a standby that accepts no session and has had a
	// different upstream since it started. Neither case applies to the zero Upstream, which only
	// disconnects the standby and does not fence it.
	Follow(ctx context.Context, up Upstream) error

	// Identify queries the identity and WAL position of the given server over the replication
	// protocol. If that server is a standby, it has flushed its WAL at least up to the reported
	// Flushed position.
	Identify(ctx context.Context, up Upstream) (Remote, error)

	// SetSync writes synchronous_standby_names and reloads the configuration. It returns once a new
	// session shows the value; use SyncView to find out whether the walsenders have applied it. On
	// a standby, the value has no effect until promotion. On a stopped server, SetSync only writes
	// the value, which takes effect at the next start.
	SetSync(ctx context.Context, setting SyncSetting) error

	// SyncView reads the setting, the flush LSN and the walsenders. It uses a session that reflects
	// the configuration loaded by the postmaster, so any new session or walsender has the same
	// setting.
	SyncView(ctx context.Context) (SyncView, error)

	// Checkpoint runs one CHECKPOINT to completion. After two consecutive calls, the checkpointer
	// is guaranteed to have reloaded its configuration (rules X4 and X8 in package pgtest).
	Checkpoint(ctx context.Context) error

	// EnsureSlots creates missing slots, which reserve WAL immediately, and re-creates slots that
	// have lost their WAL. It advances inactive slots to Slot.Advance, but never past this server's
	// replay position, so that the slots on a standby do not retain WAL forever. It works on both
	// primaries and standbys.
	//
	// A slot marked Slot.Absent is dropped unless it is in use. Other slots are dropped only if the
	// configuration sets a retention period for them. A logical slot may still be in the process of
	// creation when EnsureSlots returns, because PostgreSQL waits for all running transactions.
	EnsureSlots(ctx context.Context, slots []Slot) error

	// Replacing the data.

	// Rewind runs pg_rewind on the data directory of a stopped server. It returns
	// ErrRewindImpossible if the node must be re-cloned instead.
	//
	// Rewind, Clone and CloneBeside return the minimum recovery point (floor), which is the
	// source's WAL position read after the copy finished. The node must not vote or count toward a
	// quorum until it has reached that position. While a copy is in progress, a marker file outside
	// the data directory ensures that an interrupted copy is never started.
	Rewind(ctx context.Context, source Upstream) (floor Position, err error)

	// Clone replaces the data directory of a stopped server with a base backup. The backup is
	// written alongside the old directory, which is removed once the backup is complete. Clone
	// refuses to replace the data of another cluster, unless Init has created it and it has never
	// been started. See Rewind for the result.
	Clone(ctx context.Context, source Upstream) (floor Position, err error)

	// CloneBeside replaces the data directory with a base backup, like Clone, but retains the old
	// data intact until GiveUp or TakeBack is called. The server may keep running as a standby
	// during the backup. It is stopped when the backup is complete, before the directories are
	// swapped.
	//
	// After an error, including the cancellation of ctx, the old data is either still in place or
	// can be restored with TakeBack. ErrDiskFull means that there is not enough space for both
	// copies. ErrNotEmpty means that a tablespace location of the new copy is already in use.
	// Rewind and Clone fail while old data is retained.
	CloneBeside(ctx context.Context, source Upstream) (floor Position, err error)

	// TakeBack rolls back a CloneBeside. It restores the retained data and removes the new copy,
	// whether or not the copy is complete. A server that is running on the new copy is shut down in
	// immediate mode. TakeBack returns nil if no data is retained.
	TakeBack(ctx context.Context) error

	// GiveUp permanently deletes the data that CloneBeside retained. The server may be running.
	// GiveUp returns nil if no data is retained.
	GiveUp(ctx context.Context) error

	// Protecting commits.

	// Fingerprint returns the fingerprint of the last complete record that ends at or before the
	// given position of the local WAL. The server may be running or stopped. The call reads only a
	// few pages, so it is cheap enough for every observation. It returns ErrWALRemoved if it cannot
	// find such a record. It may be called while another method is running.
	Fingerprint(ctx context.Context, at Position) (Fingerprint, error)

	// CompareWAL returns nil if the WAL of the given server contains the record. It returns
	// ErrDiverged if that server has different WAL at the record's LSN, or if its WAL ends earlier.
	// It returns ErrWALRemoved if the server no longer has the WAL at that LSN. The local WAL is
	// not read, so it may have been removed or overwritten since the fingerprint was taken.
	//
	// Timeline histories alone cannot prove that two servers have the same WAL, so a node calls
	// CompareWAL before it discards or overwrites any. It may be called while another method is
	// running.
	CompareWAL(ctx context.Context, up Upstream, f Fingerprint) error

	// RecoveryEnd returns the position at which crash recovery of the stopped server would end,
	// without changing the data directory. It validates every record since the last checkpoint. The
	// pages of an incomplete last record are included, because PostgreSQL keeps them and standbys
	// may have received them.
	//
	// Before a node restarts a crashed primary in place, it compares the result with StandbyEnd.
	// Restarting a primary whose WAL is damaged could lose acknowledged commits.
	RecoveryEnd(ctx context.Context) (Position, error)

	// StandbyEnd returns the end of the WAL that the given standby has flushed, together with the
	// timeline that it is replaying. It returns an error if the server is not a standby of this
	// cluster. It also returns an error if the standby may have more WAL than it can report,
	// because it is still connected to an upstream or has not finished replaying its local WAL
	// since it started. StandbyEnd is safe for concurrent use.
	StandbyEnd(ctx context.Context, up Upstream) (Position, error)

	// SwitchSegment completes the primary's current WAL segment and flushes it.
	//
	// That keeps a standby that has WAL beyond a new primary's switch point from acknowledging
	// commits that it lacks. Such a standby reports its old position when it connects. PostgreSQL
	// lets it connect only if that position is in the same segment as the switch point, so no
	// report reaches a later segment.
	SwitchSegment(ctx context.Context) error

	// CanRetain returns ErrDiskFull if there is no room for both the current data and a new clone.
	// The server may be running.
	CanRetain(ctx context.Context) error

	// Retain keeps the data of a stopped server in a separate directory, and returns the path of
	// that directory. If move is true, the data is moved and the server is left without data.
	// Otherwise it is copied, so that the server can be rewound.
	//
	// The label consists of letters, digits and hyphens. Repeating a call with the same label keeps
	// no second copy. Retain returns ErrDiskFull, without having changed anything, if there is no
	// room.
	//
	// A node calls Retain before it replaces data that may have the only copy of some commits.
	Retain(ctx context.Context, label string, move bool) (dir string, err error)

	// Features. Unsupported provides a default for all methods from here on.

	// SetDeadline allows the server to accept writes for a limited time, after which its guard
	// stops it. A node keeps that deadline at the expiration of its write lease. The function
	// argument, left, returns the remaining time. A duration of zero or less revokes the
	// permission, and a writable server is stopped immediately.
	//
	// The function must not block. SetDeadline reads the clock and then calls the function once, so
	// that a delay in delivering the request cannot extend the deadline. Concurrent calls invoke
	// their functions in the order in which the calls take effect.
	//
	// With a guard, StartPrimary and Promote return ErrNoWarrant unless the deadline is in the
	// future. SetDeadline may be called while another method is running. After an error, either the
	// new deadline or the previous one may be in effect. errors.ErrUnsupported means that there is
	// no guard; see FeatureGuard.
	SetDeadline(ctx context.Context, left func() time.Duration) error

	// ShortenDeadline moves the deadline of a writable server to an earlier time. The function
	// argument returns the remaining time, as for SetDeadline. ShortenDeadline does nothing if the
	// current deadline is earlier than the new one. When an ha.Node takes over a running server, it
	// calls ShortenDeadline before it transfers the leader lock to its own lease, which may be
	// shorter than the lease that the deadline was based on. Errors have the same meaning as for
	// SetDeadline.
	ShortenDeadline(ctx context.Context, left func() time.Duration) error

	// Suspend returns nil once no process of the server can respond to a client or a standby.
	//
	// A primary that loses contact with its standbys cannot tell whether it is being replaced or
	// the whole network is down, so a node suspends the server until it knows. Its sessions are not
	// terminated. An immediate Stop also terminates a suspended server.
	//
	// Suspend and Resume require FeatureSuspend. They may be called while another method is
	// running, and do nothing if no server is running.
	Suspend(ctx context.Context) error

	// Resume lets a suspended server continue, unless ctx is already done.
	Resume(ctx context.Context) error

	// Ping opens a replication connection to the given server. It returns nil if the server
	// responds, even if the response is to reject the connection. A server that is starting up or
	// shutting down counts as not responding. Ping may be called while another method is running.
	//
	// For a standby that reports Status.NoSessions without a SessionFailure, the error wraps the
	// server's response, with a method SQLState() string like that of pgconn.PgError.
	//
	// It requires FeatureProbe.
	Ping(ctx context.Context, up Upstream) error

	// TestTransfer connects to the given server as a standby would, fetches the history of its
	// timeline, and receives more data than fits into one packet. The result must not depend on the
	// local data. TestTransfer may be called while another method is running. It reports a standby
	// that accepts no session in the same way as Ping. It requires FeatureProbe.
	TestTransfer(ctx context.Context, up Upstream) error

	// StoppedPosition returns the result that Position would have after a start, together with the
	// lineage of that position. It reads the files of a stopped server and makes that WAL durable.
	// It fails if a server process is running, and returns ErrCorrupt if recovery could not reach a
	// consistent state.
	//
	// It requires FeatureStoppedPosition, and lets a node vote although its server cannot be
	// started or queried.
	StoppedPosition(ctx context.Context) (Position, Lineage, error)

	// CheckStream diagnoses why this server cannot stream from the given upstream. The own argument
	// is the end of this server's WAL. The following errors mean that the node needs a new copy of
	// the data:
	//
	//   - ErrWALRemoved: the upstream no longer has all WAL from that position onward.
	//   - ErrDiverged: the upstream has different WAL before that position.
	//   - ErrNoHistory: the upstream lacks a timeline history file that the standby will request.
	//
	// Any other error is either temporary or can be fixed by an operator. A nil error means that no
	// problem was found.
	//
	// It requires FeatureCheckStream. Without it, a node assumes that the required WAL has been
	// removed if the standby is still not streaming after several restarts.
	CheckStream(ctx context.Context, up Upstream, own Position) error

	// CatchUp adds archived WAL to a fenced standby, so that it can stream from the given upstream
	// again. It adds only WAL that continues the standby's own WAL and that the upstream's WAL
	// continues, so the effect is the same as if the standby had streamed from that upstream.
	//
	// The server keeps running while the WAL is fetched, and is stopped before any of it is added.
	// The position of a running, fenced standby therefore never changes. After a successful call,
	// use StartStandby to replay the WAL. After an error, the server may be stopped and may have a
	// part of the WAL.
	//
	// ErrRestoreCommand means that the archive lacks some of the WAL or has different WAL.
	// ErrDiskFull means that there is no room for the WAL.
	//
	// It requires FeatureCatchUp. A node tries it before it re-clones a standby whose upstream has
	// removed the WAL.
	CatchUp(ctx context.Context, up Upstream) error

	// RewindBeside is like CloneBeside, but copies only what Rewind would, and has the same
	// preconditions and errors as Rewind. The old data is intact until GiveUp, and TakeBack
	// restores it.
	//
	// The rewound data shares its unchanged files with the old data, so it cannot be started before
	// GiveUp. It has all the WAL that it needs to become consistent without the source. That WAL
	// covers everything that the source had flushed when the call began, and ends at the returned
	// position. Once GiveUp has begun, it can only be completed.
	//
	// It requires FeatureRewindBeside. A node prefers it to CloneBeside for diverged data.
	RewindBeside(ctx context.Context, source Upstream) (end Position, err error)

	// Copying returns the progress of the current copy, or false if there is none. It may be called
	// at any time and does not block. It requires FeatureCopyProgress.
	Copying() (Copying, bool)

	// KeepAccess checks the replication role on a primary and repairs anything that would prevent
	// other servers from connecting with it. The error describes any problem that remains. A node
	// calls it after a promotion and periodically afterward. It requires FeatureAccess.
	KeepAccess(ctx context.Context) error

	// TryAccess opens and closes a replication connection from this node to the given server. If
	// rewind is true, it also tests the kind of connection that pg_rewind uses. It may be called
	// while another method is running. It requires FeatureAccess.
	TryAccess(ctx context.Context, up Upstream, rewind bool) error

	// CheckFitness tests whether the running server could serve clients as the primary. It checks
	// the configuration and a few databases. Successive calls rotate through all databases, and
	// prefer the suspects and those that have failed. Other servers connect to this one at host. An
	// error means that the result is unknown.
	//
	// It may run concurrently with any other method, but not with itself. It requires
	// FeatureFitness.
	CheckFitness(ctx context.Context, host string, suspects []string) (Fitness, error)

	// KeepWAL sets the oldest position that a standby may request from a witness. The witness
	// removes older WAL while it has an upstream, and never removes newer WAL. If there is no room
	// for more, it stops streaming and sets Status.DiskFull. All WAL is kept until the first call,
	// and if the position is zero. KeepWAL does not block. It requires FeatureWitness.
	KeepWAL(ctx context.Context, from LSN)

	// Methods that a node always calls, and whose default does nothing.

	// Work samples the server's counters without querying the server. It returns the zero value if
	// no server is running, and may be called while another method is running.
	//
	// A node waits for a shutdown, a checkpoint or a recovery for as long as the counters change.
	// If they never do, each of these has a fixed timeout.
	Work() Work

	// OldestTransaction reports whether any client has an open transaction or a running statement,
	// and the age of the oldest one. The controller's own sessions do not count. A node waits for
	// open transactions before a planned stop of the server.
	OldestTransaction(ctx context.Context) (age time.Duration, open bool, err error)

	// CheckSessions starts a test of a new session without waiting for it. It is for a controller
	// that tests new sessions only occasionally.
	CheckSessions()

	// SessionFailure returns the current value of Status.SessionFailure without querying the
	// server.
	SessionFailure() SessionFailure

	// KeepConsumers configures a running server so that the consumers of failover slots can
	// continue after a failover. Call it on the primary and on every standby, whenever the server's
	// role or Status.Logical changes, and every few seconds.
	//
	// If the server supports failover slots, KeepConsumers sets synchronized_standby_slots unless
	// the user has set it. The setting outlives the controller, so that consumers wait while no
	// controller is running. The error describes any problem that stalls consumers or prevents
	// synchronization.
	KeepConsumers(ctx context.Context, consumers Consumers) error

	// FinishArchiving archives the complete WAL files of a stopped primary, for as long as the
	// write lease is valid. It does nothing if the server was not archiving before it stopped. It
	// has a time limit of its own. After an error, the remaining files are archived after the next
	// start.
	//
	// A shutdown does not wait for the archive, because the next primary archives the remaining
	// files. A node calls FinishArchiving when there will be no next primary for the time being, as
	// when the whole cluster is stopped.
	FinishArchiving(ctx context.Context, lease Warrant) error
}

// SyncSetter is the part of a [Controller] that changes and reads the synchronous replication
// setting. Package pg/pgremote implements it for a server that is reachable only through SQL.
type SyncSetter interface {
	SetSync(ctx context.Context, setting SyncSetting) error
	SyncView(ctx context.Context) (SyncView, error)
	Checkpoint(ctx context.Context) error
}

// Wrapper is a base for a Controller that decorates another one. Embed it, and override the methods
// of interest. Embedding the Controller directly has the same effect.
type Wrapper struct{ Controller }
