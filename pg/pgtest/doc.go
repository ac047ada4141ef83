// Package pgtest implements an in-memory model of PostgreSQL servers. It covers the parts of
// replication that determine whether a commit can be lost. You can run high-availability software
// against the model under any schedule, suspend or kill any process between any two steps, and then
// inspect the true state of every server.
//
// # Deterministic execution
//
// A [Cluster] is passive. It has no goroutines, clock, or randomness, and it never depends on map
// iteration order. [Cluster.Enabled] lists what the processes and the network can do next, as
// [Event] values with stable identities, and [Cluster.Fire] executes one of them. A simulator
// chooses the order and timing of events, while a simple test can fire them all with
// [Cluster.Settle]. The same sequence of choices always produces the same history.
//
// An agent operates a server through a [Controller], which implements pg.Controller. Each operation
// is a sequence of named effects. A [Runner] can allow an effect, delay it, or reject it and all
// later ones to simulate the death of the agent. The Controller also waits for conditions through
// its Runner. Work that the server has already been given continues through events, even if the
// agent dies.
//
// Methods of Cluster inject faults: Freeze and Thaw for individual processes, KillPostmaster,
// KillBackend, CrashNode, LoseDisk, Image and Restore, PauseReplay, AddReceiver, WriteHistory, and
// others. Config.Reachable defines the network, separately for each direction. To model a
// powered-off host, make it unreachable.
//
// # Ground truth
//
// Every WAL record has an identity that servers cannot see. Log, Contains, and Visible report what
// a server really stores and shows to clients. Ledger reports the outcome that each client
// received, and when. Config.OnStep runs after every step, so that tests can check invariants.
//
// # Rules
//
// Every modeled behavior was observed on PostgreSQL 15 or taken from its source code. Each has a
// [Rule] constant and can be disabled, in which case the conformance recipe that covers it must
// fail (see below). Comments throughout the package refer to the rules by these IDs. The names in
// parentheses point to the implementation.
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
//
// A walreceiver that reaches the end of a timeline waits for the startup process and then resumes
// on its existing connection, regardless of the current primary_conninfo (see walreceiverfuncs.c).
// A standby is therefore fenced only once its walreceiver has exited. WAL that the walreceiver
// flushes on exit is read only after the startup process's next sleep, so confirming a fence can
// require observing two sleeps.
//
// On a standby, IDENTIFY_SYSTEM returns a consistent pair: the timeline being replayed, and a
// position that includes received WAL only if it belongs to that timeline (process.available).
//
// A settings change passes through three stages: the controller's state file, the configuration
// files, and the server's reload. If the agent dies partway, the stages disagree. The next agent
// then reports client access as disabled, and completes the change before SyncView reports the
// setting in effect.
//
// The model does not cover SQL, vacuum, logical slots, tablespaces, WAL archives, restore
// commands, recovery targets, or a full disk outside pg_wal. Record lengths are arbitrary, so the
// model may disagree with real servers about which of two diverged timelines has the higher LSN.
//
// # Guarantees
//
// The model can reproduce anything that a client, controller, or administrator can observe on a
// real server: states, roles, timelines, the order of WAL positions, commit outcomes, row
// visibility, the set of synchronous standbys, and the result of each operation. Where processes
// run concurrently, the model allows every interleaving, and the caller picks one with Fire. The
// model may also allow some behavior that real servers never show. It aims to keep that to a
// minimum, and every rule has a recipe that fails without it.
//
// There are three known exceptions, all related to base backups:
//
//   - A base backup of a primary switches to a new WAL segment when it starts and ends, so that old
//     WAL can be removed up to two segments earlier. Only the conformance suite models this, because
//     its servers retain no WAL. Elsewhere, [Cluster.SwitchWAL] has the same effect.
//   - A checkpoint on the source can remove the first segment of a backup before pg_basebackup has
//     created its slot. The clone then fails.
//   - A checkpoint lists a commit that waits for standbys as a running transaction. A standby that
//     starts from this checkpoint hides the commit until it replays a list without it, or is
//     promoted. The model shows the commit immediately.
//
// # The conformance suite
//
// [Run] checks these guarantees against real servers under any controller. A recipe is a text file
// in testdata/conformance that lists actions and expected observations:
//
//	# C7. A commit with synchronous_commit=local succeeds without any standby.
//	rule P5
//	servers n1 n2
//
//	sync n1 ANY 1 (n2)
//	stop n2 fast
//	commit w1 on n1 at local
//	see commit w1 = acked
//	commit w2 on n1
//	keep commit w2 = waiting
//
// The syntax is as follows:
//
//   - "servers" names the nodes. The first is the primary, and the others are its standbys.
//   - "rule" lists the rules that the recipe covers.
//   - "model" marks a scenario that cannot be forced on a real server.
//   - An action is expected to return "ok", unless "->" and another outcome follow it. Outcomes
//     correspond to the errors that callers branch on, and "any" accepts all of them.
//   - "begin" before an action runs it in the background. A later "end" waits for it, and "abort"
//     cancels it.
//   - "see" waits until an observation has the expected value. "keep" also checks that the value
//     then stays the same. "note" records the value without checking it.
//
// The error for an invalid line lists all available actions or observations.
//
// Run plays each recipe on the servers of a [Factory] and checks its expectations. It then searches
// for a schedule under which the model produces the same sequence of observations, called a trace.
// Traces from PostgreSQL 15 are stored next to the recipes. This package's tests verify that the
// model reproduces all of them, that it no longer does when a recipe's rules are disabled, and that
// every recipe holds on the model under many event orders.
//
//	go test ./pg/pgtest -run TestConformance                   # on the model
//	go test ./pg/pgctl -run TestConformance                    # on real servers
//	go test -v ./pg/pgctl -run TestConformance/C12             # one recipe, with its trace
//	go test -timeout 0 ./pg/pgctl -run TestConformance -args -full             # gigabytes and minutes
//	go test -timeout 0 ./pg/pgctl -run TestConformance -args -scripts 100      # random scripts; -first SEED
//	go test ./pg/pgctl -run TestConformance -args -record ../pgtest/testdata/conformance
//
// The last command overwrites the reference traces. Review the diff before you commit it.
//
// # Testing your own controller
//
// To run the recipes against your own controller, wrap it in an implementation of [Servers]:
//
//	func TestConformance(t *testing.T) {
//		pgtest.Run(t, func(t *testing.T, names []string) pgtest.Servers {
//			return newServers(t, names) // hosts without a running server
//		}, pgtest.AtOnce(8))
//	}
//
// The controller must implement [Control] according to the contract of pg.Controller. [Faults],
// [Operator], [Clients], and [Witness] bypass the controller and act directly on processes, files,
// and sessions. The tests in pg/pgctl implement them for servers on a single host, connected
// through proxies that can drop traffic, and you can copy that code unchanged. The recipes expect
// the following server setup:
//
//   - 1 MB WAL segments (initdb --wal-segsize=1), data checksums, and wal_keep_size=0
//   - no automatic checkpoints (checkpoint_timeout=1h, max_wal_size=8GB)
//   - max_standby_streaming_delay=-1, wal_receiver_status_interval=1s,
//     wal_retrieve_retry_interval=100ms, and restart_after_crash=off
//   - a wal_sender_timeout and wal_receiver_timeout that are longer than any recipe
//   - an empty table rows(id text) that the client role can write to
//
// A method that your implementation cannot support should return an error. Recipes that need it
// will fail; exclude them with the -skip flag of go test.
package pgtest
