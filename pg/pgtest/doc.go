// Package pgtest tests implementations of pg.Controller, and names the types of the PostgreSQL model
// that package ha/hatest simulates.
//
// # The conformance suite
//
// [Run] plays scenarios, called recipes, on real PostgreSQL servers under your controller. They
// freeze and kill processes, cut connections, fill disks and interrupt promotions. A recipe passes if
// the servers behave as it expects and the model can reproduce what they did. Results of the
// simulator therefore also apply to a controller that passes.
//
//	func TestConformance(t *testing.T) {
//		pgtest.Run(t, pgtest.Suite{
//			BinDir: binDir,
//			New: func(t *testing.T, host pgtest.Host) pg.Controller {
//				return newController(t, host)
//			},
//		})
//	}
//
// Each recipe is a subtest, so the flags -run and -skip of go test select recipes, and -v prints their
// steps. The suite needs a Unix system, and servers that run on the test's host in its PID namespace.
//
// The recipes cover starts and stops, fencing, promotion, synchronous replication, slots, rewinds and
// clones. They do not call Fingerprint, CompareWAL, RecoveryEnd, StandbyEnd, SwitchSegment, CanRetain
// or Retain, or the methods of any feature except RewindBeside. Test those separately.
//
// # The model
//
// The model covers the parts of replication that determine whether a commit can be lost. It does not
// cover SQL, vacuum, logical slots, tablespaces or WAL archives. Package ha/hatest creates and runs
// it, and gives a test access to its [Cluster].
//
// # Rules
//
// These are the behaviors of PostgreSQL that the model implements and the recipes verify. Comments
// throughout this module refer to them by their IDs. The names in parentheses point to the
// implementation in internal/pgmodel.
//
//	P1  Canceling a wait for standbys reports success to the client (Session.Cancel).
//	P2  Terminating the wait reports nothing, and the row becomes visible (Session.Terminate).
//	P3  After a restart, every flushed commit is visible (finishCrashRecovery).
//	P4  A waiting commit is invisible on the primary but may be visible on a standby (Visible).
//	P5  synchronous_commit is a per-session setting (Session.SetLevel).
//	P6  A remote_write commit may not survive a crash of the standby's host (CrashNode).
//	P7  Clearing synchronous_standby_names reports success for all waiting commits
//	    (syncRep.define).
//	P8  Each walsender uses its own copy of synchronous_standby_names (RuleOwnCopy).
//	P11 A standby in the catchup state does not acknowledge commits (syncRep.candidates).
//	P12 Walsenders with the same application_name count separately (RuleNamesCountTwice).
//	P13 Promotion first replays everything in pg_wal.
//	P14 Promotion resumes paused replay.
//	P20 A fast shutdown ships all WAL and waits for standbys that are frozen or ahead of the
//	    server (sender.finished). A full socket buffer or a frozen walsender blocks even the
//	    shutdown checkpoint (senderBlocksShutdown). SIGTERM ends a walsender whose socket buffer
//	    is full.
//	P26 Replication slots are not replicated or copied (takeCopy).
//	X1  Only the startup process stops a walreceiver, and only when it next needs WAL
//	    (RuleReceiverOutlivesReload).
//	X2  A connecting walreceiver is missing from pg_stat_wal_receiver but may still connect
//	    (Status, Server.Receiving).
//	X4  Commits wait only after the checkpointer has read synchronous_standby_names, even
//	    after a promotion. A value present at startup applies immediately (server.launch).
//	X5  Promotion picks the timeline ID after the last consecutive history file (disk.newest).
//	X6  The receive position is lost on restart, and replay resumes from an earlier point
//	    (process.received).
//	X7  A walreceiver reports all replayed WAL as flushed, whatever its source (newReceiver).
//	X8  Walsenders may show a setting that commits do not wait for yet (checkpointer).
//	X9  A cascading standby keeps streaming when its upstream is promoted
//	    (sender.promotionEvents).
//	X12 A commit with synchronous_commit=local returns while others wait (SelfCheck).
//	X13 A history file with a past switch point prevents startup (server.startError).
//	X14 A history file with a future switch point keeps a standby off the real timeline until
//	    it restarts (startup.rescan).
//	C4  Standby names are case-insensitive, FIRST counts only the highest priorities, and
//	    cascading standbys never count (RuleCascadedNeverCounts).
//	C6  remote_apply waits for replay, and on waits for the flush (syncRep.releasedFor).
//	C9  A partial record counts as received but is never replayed (wal.partial). Streaming
//	    starts at the beginning of a segment (requestReceiver).
//	C10 The control file lags behind a promotion (RuleLateCheckpoint).
//	C11 A promotion can be interrupted between any two steps (promotionStep).
//	C12 Diverged timelines with the same ID can be spliced if their record boundaries match
//	    (follows).
//	C13 A standby past the fork point streams only up to the fork but acknowledges WAL that
//	    it does not have (startable, rescan).
//	C14 pg_rewind requires a cleanly shut down target and trusts control files (planRewind).
//	C15 Recovery without standby.signal ends on the current timeline (recoveryLineage).
//	C17 Child processes briefly outlive a killed postmaster (process.postmasterEvents).
//	C18 A frozen postmaster accepts no connections but does not affect existing sessions
//	    (Controller.answers).
//	C19 Connections are rejected until recovery is consistent (process.starting).
//	C20 Checkpoints remove WAL that is unneeded or exceeds the slot limit (removeWAL).
//	C21 A primary that cannot create a WAL file crashes; on a standby, only the walreceiver
//	    exits. A commit returns only after its local flush (process.flush, receiver.receive).
//	C22 A base backup fails if its source stops, and a partial copy never starts (clone).
//	C23 A conflicting query can block replay, and therefore promotion (startup.held).
//	C24 A standby forwards received WAL before replaying it (process.available).
//	C26 The data directory replaced by CloneBeside or RewindBeside is retained intact (CloneBeside).
//	C27 A standby's sessions survive its promotion, and their commits wait like any others
//	    (promotionStep).
//	C28 A standby that starts from a checkpoint taken during a transaction with more than 64
//	    subtransactions accepts no session, but acknowledges commits and can be promoted
//	    (Cluster.Overflow).
//	C29 A standby with a lower limit, such as max_connections, than its WAL requires pauses, and
//	    exits if it is resumed or promoted. It exits at once on PostgreSQL 13, or if it accepts
//	    no sessions yet (Cluster.SetLimit).
package pgtest
