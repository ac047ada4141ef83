// Package hatest tests code that is built on package ha, without real servers. It has two main
// entry points:
//
//   - [Check] runs your agent in a simulated cluster under random faults, and fails the test if an
//     acknowledged commit is lost or another invariant is violated.
//   - [NewFixture] returns an in-memory cluster for unit tests of code that uses the pieces of
//     package ha.
//
// The simulator runs production code unchanged, including its goroutines. Hosts, clocks, disks, the
// network, the store and the PostgreSQL servers exist only in memory. It is deterministic: a seed
// always produces the same run, with any GOMAXPROCS and with or without the race detector. It runs
// a few hundred times faster than real time.
//
// # How it works
//
// A [World] runs in a testing/synctest bubble. Every interaction of an agent with its environment
// goes through an event queue: store requests and replies, watch updates, operations on PostgreSQL,
// disk writes and timers. The calling goroutine blocks. A single driver waits until all goroutines
// are blocked, executes the next event, and waits again. An event's due time is derived from a hash
// of the seed and the event's identity, not from the order of submission. Goroutine scheduling
// therefore does not affect a run, and removing one event does not change the delays of the others.
//
// # Simulating your own agent
//
// This package is for agents that manage a PostgreSQL cluster. For programs that do not need
// PostgreSQL, use package dcs/sim, which also generates faults.
//
// To script a scenario yourself, call [Run]. It creates a World with your [Agent] on each host. An
// agent is any function that accesses its environment only through its [Env]. The function passed
// to Run drives the simulation with methods such as [World.Start], [World.RunFor],
// [World.KillAgent], [World.Cut] and [World.Operate]. Check invariants in the condition of
// [World.RunUntil], which is evaluated after every event.
//
// An agent's goroutines must exit when its context is canceled and its calls fail. They must not
// hold a mutex while they wait. Their behavior must not depend on map iteration order, or on a
// select with several cases that can be ready at once. Two goroutines may make identical calls at
// the same instant if they do so from different call sites; the simulator orders them by stack
// trace.
//
// # Simulating clusters
//
// [Simulate] runs ha.Node under a [Plan], which consists of a configuration and of incidents that
// occur at a given time or crash point. An incident is a fault or an operator action, such as a
// switchover, maintenance mode, a manual server stop or an invalid record. [NewPlan] generates a
// plan from a seed. Plans have a text form (see [ParsePlan]), and failures are saved as plans
// rather than seeds. A plan can add its own assertions; see [Expectation].
//
// The plan lines "feature fitness", "feature access" and "feature catch-up" give the controllers
// the pg.Feature of that name. Half of the generated plans have all three.
//
// Clients insert rows throughout the run. Some use whichever server accepts writes, and one is
// pinned to each server. At the end of the plan all faults are healed, and the cluster must become
// healthy within a time limit.
//
// Oracles inspect the PostgreSQL model and the store, never the agents. They check these
// invariants:
//
//   - Every later primary has each acknowledged commit.
//   - At all times, the newest acknowledged commit is on as many recorded nodes as the quorum
//     record requires.
//   - No agent or walreceiver destroys the last copy of an acknowledged commit, unless an operator
//     or the lag limit of async mode permits its loss.
//   - A node never acknowledges a commit that a newer primary lacks.
//   - No two servers are ever primary on the same timeline, and each timeline was reserved first.
//   - A node becomes leader only with R votes, with the vote of the recorded primary, by a
//     handover, or because it was the leader before and its server never stopped. A vote does not
//     count if the voter has more WAL than the winner or is still receiving WAL.
//   - A node that is tagged nofailover becomes leader only by an operator's decision.
//   - A witness is never the primary or the only quorum member, and never permits a rewind.
//   - With zones, every commit is in two of them.
//   - A healthy primary that is cut off from its standbys resigns only if another node could be
//     elected and commit.
//   - A handover happens only after all processes of the old primary have exited and the successor
//     has all of its WAL. The old primary then rejoins without a rewind or re-clone.
//   - When a node becomes leader, no other server accepts writes, unless its agent is dead, is
//     impaired or has a faulty clock.
//   - A node that has promised not to vote keeps that promise for as long as the primary relies on
//     it.
//   - In maintenance mode no node changes its role, and no agent starts or stops a server.
//   - While the original node is present, a duplicate node writes only the record that reports the
//     duplicate.
//   - Writes to protected records are conditional on the revision that they replace. Records that
//     only the leader writes are also conditional on its fencing token.
//   - After all faults are healed there is one primary, all replicas stream, the quorum is
//     complete, no switchover is in progress and maintenance mode is off.
//   - Fast failover then becomes available again, in a complete cluster of ha.Node agents with the
//     same timing on a fast network.
//
// If the healed cluster has to wait for an operator by design, for example because too few copies
// are left for an election, the simulator performs the documented manual procedure and the cluster
// must then become healthy. Result.Interventions lists every such action.
//
// A run is excused only if an acknowledged commit was really lost under one of three documented
// exceptions, and Result.Excuse names it:
//
//   - A disk fault erased the commit on a voter, faults kept the other copies from voting, the
//     election waited for its timeout, and the history reports a possible loss. The run continues
//     under all oracles.
//   - A node that had never seen newer records led under a restored store and acknowledged commits.
//     The run ends if two primaries have diverged.
//   - A disk fault erased the commit on a crashed primary between the check of its WAL and the
//     start of its server, and a standby still has the commit. The run ends.
//
// A loss in async mode or with an operator's permission needs no excuse, but the history must
// report it.
//
// # Simulating copies of a cluster
//
// This package's own tests also run two live clusters that share an ancestor. The second cluster is
// created from disk snapshots, from a backup or as a standby cluster. Nodes then visit the other
// cluster's store, are cloned, are adopted or lose their state, and operators start servers by
// hand. The plans have their own language, which testdata/copies/README.md describes. The oracles
// share no code with the nodes' decisions, and check these rules:
//
//   - No automatic action destroys the last copy of a commit that either cluster acknowledged.
//   - A stray node, or the clone of a running node, only announces its presence in the store. It
//     causes no term, and the cluster still restarts its server, fails over and keeps its commits.
//   - A node that has WAL that its upstream lacks is not shown as streaming for long.
//   - The clusters recover without an operator, except for nodes whose data must be preserved.
//
// # Faults
//
// This table lists the faults that a PostgreSQL HA system must tolerate, and the incidents or
// settings that simulate them:
//
//	F1  postmaster killed            kill-server
//	    postmaster asked to stop     terminate
//	F2  other process killed         kill-backend (the postmaster terminates all others)
//	F3  postmaster frozen            freeze NODE postmaster
//	F4  other process frozen         freeze NODE startup|receiver|checkpointer, freeze-commit
//	F5  agent killed at crash point  kill-agent on a point; see TestCrashPoints
//	F6  agent frozen                 pause-agent; hang-agent blocks only its main loop
//	F7  host paused                  pause-host
//	F8  host suspended               suspend (the monotonic clock stops)
//	F9  host crashed                 crash
//	F10 unflushed data lost          crash (an agent's pending disk write may or may not survive)
//	F11 host and disk lost           lose-disk (at most k recorded nodes), core, leaves
//	    host reverted to a snapshot  set-back
//	    recent disk writes lost      lose-tail NODE all|data|wal|state
//	F12 host isolated                isolate
//	F13 one-way partition            cut
//	F14 partial partition            part; ring (each host reaches one neighbor)
//	F15 one service unreachable      dcs-cut, peers-cut, clients-cut, postgres-cut
//	    large packets lost           drop-large NODE wal|store
//	    many packets lost            lose-packets (heartbeats are resent, and logins are slow)
//	F16 links healed out of order    swizzle (a generated series of cut and part)
//	F17 flapping link                flap (a generated series of cut)
//	F18 link latency                 slow; Network for all links
//	F19 limited bandwidth            not modeled; slow-disk delays WAL
//	F20 connection reset             dcs-reset; disconnect for clients; cut for replication
//	F21 store member killed          looks like a short dcs-down; Plan.Embedded
//	F22 store leader dies in a write not modeled directly; Network.Loss and late session expiry
//	F23 store unavailable            dcs-down, dcs-stall
//	    store contents lost          dcs-wipe, dcs-restore, dcs-repair
//	F24 stale reads                  Network.Stale, watch-lag (reads are linearizable by contract)
//	    non-atomic lists             Network.Torn
//	F25 slow store                   dcs-slow
//	F26 unknown outcome              Network.Loss of the request or the reply
//	    wrong outcome reported       dcs-untrue (a failure is reported for an applied write)
//	F27 write applied late           Network.Loss (half of the lost requests arrive late)
//	F28 early or late session expiry expire; sessions also outlast their TTL at random
//	F29 late, silent or gappy watch  Network.Stale, watch-lag, mute-watch; updates are coalesced
//	F30 read-only store              dcs-readonly
//	F31 wall clock step              wall
//	F32 clock drift                  rate; the setting rates for all hosts
//	F33 disk full                    fill-disk (only the creation of WAL files fails)
//	    disk read-only               readonly-disk NODE all|data|state
//	F34 slow disk                    slow-disk; for an fsync error, use kill-backend
//	    hung disk, failed disk       hang-disk; fail NODE data-disk
//	    large server                 large NODE startup|replay|checkpoint|shutdown|promotion|copy 3m
//	F35 corrupt files                lose-history, damage, fail NODE read-wal
//	    corrupt WAL tail, no reboot  damage-wal NODE BYTES server|agent
//	    broken startup or login      symptom NODE sessions-fail|sessions-hang|no-start|no-open
//	    unfit to be the primary      symptom NODE no-database|no-tls|miscollated
//	    replication refused          symptom NODE no-replication; lock-role for all servers
//	    records of another cluster   wrong-store NODE young|clone|restored|other
//	F36 rewind fails                 fail or hang at each step; crash, kill-agent at crash points
//	F37 clone fails                  as F36, or any incident on the source
//	F38 promotion fails or times out as F36
//	F39 shutdown fails or hangs      as F36; freeze NODE receiver, part
//	F40 slot dropped, WAL removed    recycle, load, checkpoint
//	    archive unavailable          fail or hang NODE archive
//	F41 replay delayed               pause-replay, hold-replay, freeze NODE startup
//	    limits differ                limit NODE N (in effect from the server's next start)
//	F42 human error                  manual-stop, promote-by-hand, empty-setting, impostor,
//	                                 receiver, delete-lock, garbage, spoil, namesake, stop-namesake
//	F43 configuration mismatch       Plan.Own, Next, First, NoFailover, Relaxed
//	                                 (mixed pghad versions are not modeled)
//	F44 client behavior              cancel, disconnect, freeze-commit, long-lived sessions,
//	                                 Plan.Careless (lowers synchronous_commit), Plan.Consumer,
//	                                 savepoints (a restarted standby accepts no sessions)
//	F45 uncoordinated operators      storm, switchover, schedule, maintenance-on, mode, strict,
//	                                 failover, failover-above, failover-mode, depose, depart
//	F46 rare code paths              extreme timing, long latency tails, slow processes
//	F47 CPU starvation               starve (delays all of an agent's input and output)
//	F48 stale PID files              not modeled; a killed process may take time to exit
//
// # Commands
//
// Run a range of seeds and print a summary line. Add -trace to print a hash of each run:
//
//	go test -v -timeout 0 ./ha/hatest -run 'TestSimulation$' -args -first 1 -seeds 200
//
// For a failure, the test saves the plan, a minimized plan, its transcript and a sequence diagram
// in the directory given by -save, or in a temporary directory whose path it prints. The flag
// -marks prints which situations were covered and which incidents occurred in which phase. The flag
// -kind NAME generates plans that focus on one kind of swarm fault, and -with TEXT skips seeds
// whose plan does not contain TEXT.
//
// Print the transcript of one plan or seed:
//
//	go test -v ./ha/hatest -run 'TestPlan$' -args -plan FILE
//	go test -v ./ha/hatest -run 'TestPlan$' -args -plan seed:17
//
// Simulate two clusters, and print the transcript of one such run:
//
//	go test -v -timeout 0 ./ha/hatest -run 'TestCopies$' -args -first 1 -seeds 100
//	go test -v ./ha/hatest -run 'TestCopiesPlan$' -args -plan seed:17
//
// Run the plans in testdata/plans (described in its README.md), all crash points and pairs of crash
// points, the mutants, and the benchmark:
//
//	PGHAD_EXHAUSTIVE=1 go test -v ./ha/hatest -run TestPlans
//	PGHAD_PROVE=1 go test -v -timeout 0 ./ha/hatest -run CrashPoints -args -sweep
//	PGHAD_PROVE=1 go test -v ./ha/hatest -run TestMutants
//	go test ./ha/hatest -run '^$' -bench Simulation
package hatest
