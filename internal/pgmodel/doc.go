// Package pgmodel implements an in-memory model of PostgreSQL servers. It covers the parts of
// replication that determine whether a commit can be lost. A test can run high-availability software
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
// Every modeled behavior was observed on PostgreSQL 15 or taken from its source code. The
// documentation of package pg/pgtest lists these rules, and comments refer to them by their IDs. Each
// has a [Rule] constant and can be disabled, in which case the conformance recipe that covers it must
// fail.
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
// The model does not cover SQL, vacuum, logical slots, tablespaces, archiving, recovery targets, or
// a full disk outside pg_wal. Record lengths are arbitrary, so the model may disagree with real
// servers about which of two diverged timelines has the higher LSN. The methods behind
// Config.Features follow package pg/pgctl, but no recipe compares them with real servers.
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
// [Run] checks these guarantees against the real servers of package pg/pgtest. A recipe is a text file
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
//	go test ./internal/pgmodel -run TestConformance              # on the model
//	go test ./pg/pgctl -run TestConformance                    # on real servers
//	go test -v ./pg/pgctl -run TestConformance/C12             # one recipe, with its trace
//	go test -timeout 0 ./pg/pgctl -run TestConformance -args -full             # gigabytes and minutes
//	go test -timeout 0 ./pg/pgctl -run TestConformance -args -scripts 100      # random scripts; -first SEED
//	go test ./pg/pgctl -run TestConformance -args -record ../../internal/pgmodel/testdata/conformance
//
// The last command overwrites the reference traces. Review the diff before you commit it.
package pgmodel
