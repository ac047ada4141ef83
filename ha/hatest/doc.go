// Package hatest simulates clusters: the code that ships, unchanged and with
// its goroutines, on machines, clocks, disks, a network, a store and PostgreSQL
// servers that exist only in memory. One seed is one schedule: the same seed
// gives the same run, every time, with any GOMAXPROCS, with and without the race
// detector, a few hundred times faster than time passes.
//
// # How it works
//
// A World lives in a testing/synctest bubble. Whatever an agent does that leaves
// its own memory goes through a bus: each leg of a call to the store, news of a
// watch, an effect on PostgreSQL, a save to disk, and the firing of a timer. The
// goroutine waits; one driver lets everything come to rest, takes the one thing
// that is due next, lets it happen, and waits for rest again. When something is
// due follows from a hash of the seed and of what it is, not from the order in
// which things were asked for, so that no race of goroutines shows, and one thing
// taken out of a run leaves the rest as it was.
//
// # Simulating your own agent
//
// Programs that need no PostgreSQL are simulated with package dcs/sim, which also draws their
// trouble. This is for agents that keep a cluster.
//
// Run makes a World with an Agent of yours on each host: any function that
// touches the world through its Env only (Store, Clock, Wall, Rand, Disk,
// Postgres, Peers, Logger), and lets others ask it by Env.Serve. The function
// given to Run drives it: World.Start, World.RunFor, World.RunUntil,
// World.KillAgent, World.Cut, and World.Operate for what operators do. What must
// hold is looked at by the condition of RunUntil, after everything that happens.
//
// An agent's goroutines must end when its context does and its calls fail, must
// not hold a mutex while they wait, and must not let the order of a map, or a
// select over several things that can be ready at once, decide what they
// do. Two goroutines may ask the same at one instant if they do so from different
// places in the code: they are put in order by their stacks.
//
// # Simulating clusters
//
// Simulate runs ha.Node, by a Plan: configuration, and incidents that happen at
// a time or at a crash point. Incidents are faults, and what operators do:
// switchovers, maintenance, servers stopped by hand, invalid records.
// NewPlan draws one from a seed; a Plan is text (ParsePlan), and a failure is
// kept as a Plan, not as a seed. A Plan can expect more than must always hold:
// see Expectation. Clients insert rows, some into whichever server takes them and
// one into each server. After a time everything is healed, and the cluster must
// become well in bounded time.
//
// Oracles look at the model and the store, never at agents:
//
//   - an acknowledged commit is on every later primary;
//   - the newest acknowledged commit is held by as many members of the recorded
//     quorum as the record counts on, at every moment;
//   - a node acknowledges nothing that a newer primary does not have;
//   - no two servers are ever primary of one timeline, and each was reserved;
//   - a node becomes leader with R votes, none of them by a node that has more WAL
//     than the winner or still receives, or with the vote of the recorded primary; or
//     leadership was handed over to it; or it led before, and its server never stopped;
//   - leadership is handed over when no process of the old primary is left and the
//     successor holds all of its WAL; the old primary then follows as it is;
//   - when a node becomes leader no other server admits clients, unless its agent is
//     dead, disturbed, or has a wrong clock;
//   - a node that has promised a primary not to vote keeps to that while the primary
//     counts on it;
//   - in maintenance no node changes its role, and no agent starts or stops a server;
//   - a second agent of a name writes nothing but that it is there, while the first is;
//   - records are written under the revision that they replace, and what only
//     the leader writes under its token;
//   - when all trouble has ended, one primary, all others stream from it, the
//     quorum is whole, no switchover is open and no maintenance on.
//
// If the healed cluster has to wait for an operator by design, for example because too few
// copies are left for an election, the simulator performs the documented manual procedure and
// the cluster must then become healthy.
//
// A run is excused only if an acknowledged commit was really lost under one of two documented
// exceptions, and Result.Excuse names it:
//
//   - A disk fault erased the commit on a voter, faults kept the other copies from voting, the
//     election waited for its timeout, and the history reports a possible loss. The run continues
//     under all oracles.
//   - A node that had never seen newer records led under a restored store and acknowledged
//     commits. The run ends if two primaries have diverged.
//
// A loss in async mode or with an operator's permission needs no excuse, but the history must
// report it.
//
// # Faults
//
// The catalogue of faults that high availability of PostgreSQL must live with, and the
// incidents that stand for them:
//
//	F1  postmaster killed                  kill-server
//	F2  any other process killed           kill-backend: which one makes no difference, the postmaster ends all
//	F3  postmaster stopped                 freeze NODE postmaster
//	F4  one process stopped                freeze NODE startup|receiver|checkpointer; freeze-commit: a backend in its commit
//	F5  agent killed at a crash point      kill-agent on a point; TestCrashPoints: at each, and at pairs of them
//	F6  agent stopped                      pause-agent; hang-agent: only its loop
//	F7  machine stopped                    pause-host
//	F8  machine suspended                  suspend: its monotonic clock stands still
//	F9  machine crashes                    crash
//	F10 what was not flushed is lost       crash: of servers; an agent's save is kept or not
//	F11 machine lost with its disk         lose-disk, as many as the record counts on; core, leaves
//	    machine set back to a snapshot     set-back
//	    disk without its last seconds      lose-tail NODE all, or data, wal, state where these are on disks of their own
//	F12 cut from all                       isolate
//	F13 cut one way                        cut
//	F14 cut from some                      part; ring: each reaches one neighbour
//	F15 cut from one kind of peer          dcs-cut, peers-cut, clients-cut, postgres-cut
//	F16 links cut, mended in another order swizzle
//	F17 flapping link                      flap
//	F18 latency of a link                  slow; Network for all
//	F19 bandwidth                          not modelled: WAL has no size that takes time; slow-disk holds it up
//	F20 connections reset                  dcs-reset; disconnect: of clients; receivers by cut
//	F21 member of the store killed         not modelled: the store is one authority; dcs-down for a moment is what is seen
//	F22 its leader killed in a write       not modelled as such: Network.Loss, and sessions that live longer
//	F23 store lost                         dcs-down, dcs-stall; dcs-wipe, dcs-restore: with all that it knew
//	F24 stale reads                        of watches, by Network.Stale and watch-lag; reads are linearizable by contract, lists key by key: Network.Torn
//	F25 slow store                         dcs-slow
//	F26 outcome unknown                    Network.Loss: the request or the reply
//	    outcome wrongly told               dcs-untrue: a refusal after the write was carried out
//	F27 write applied late                 Network.Loss: half of the lost requests
//	F28 session ends early, or late        expire; sessions of the store linger
//	F29 watch late, silent, with gaps      Network.Stale, watch-lag, mute-watch; gaps whenever there is more than one change
//	F30 store that takes no writes         dcs-readonly
//	F31 time of day set                    wall
//	F32 clock too fast or slow             rate; rates for all
//	F33 disk full                          fill-disk: no WAL file can be made; elsewhere it is not modelled
//	F34 slow disk                          slow-disk; an error of fsync is a server that ends: kill-backend
//	F35 damaged files                      lose-history, damage
//	    damaged WAL tail, no reboot        damage-wal NODE BYTES server, or agent to kill the agent as well
//	    records of another cluster         wrong-store NODE young, clone, restored or other
//	F36 rewind fails                       fail and hang at each step of it, crash, kill-agent on its crash points
//	F37 clone fails                        the same; its source dies by any incident
//	F38 promotion fails, or seems to       the same
//	F39 stop fails, or hangs               the same; freeze NODE receiver, part
//	F40 slot lost, WAL gone                recycle, load
//	F41 replay held up                     pause-replay, hold-replay, freeze NODE startup
//	F42 people                             manual-stop, promote-by-hand, empty-setting, impostor, receiver, delete-lock, garbage,
//	                                       spoil; namesake: a second agent of one name
//	F43 nodes configured differently       Plan.Own, Next (a change that is rolled out by restarts), First, NoFailover, Relaxed;
//	                                       not: versions of the program
//	F44 clients                            cancel, disconnect, freeze-commit; sessions that go on; Plan.Careless:
//	                                       lower synchronous_commit, which opts out of the promise
//	F45 operators who do not talk          storm, switchover, schedule, maintenance-on, mode, strict, failover
//	F46 rare branches made frequent        by values only: timing at the edge, long tails, lazy processes
//	F47 starved agent                      starve: all that it hears and does is late
//	F48 pid files                          not modelled: of a process that was killed the model shows that it ends late
//
// # Commands
//
// A range of seeds, with one line at the end, and a hash of each run with -trace:
//
//	go test -v -timeout 0 ./ha/hatest -run 'TestSimulation$' -args -first 1 -seeds 200
//
// Failures are kept, in the directory -save or in one that is named: the plan, a
// shrunk one, its transcript, and a sequence diagram of that. -marks prints which
// situations were visited, in which phases what has struck, and -kind NAME draws plans
// with little else than one kind of the swarm; -with TEXT leaves out seeds whose plan has not got that text.
// One plan, or one seed, with its transcript:
//
//	go test -v ./ha/hatest -run 'TestPlan$' -args -plan FILE
//	go test -v ./ha/hatest -run 'TestPlan$' -args -plan seed:17
//
// Everything in testdata/plans (its README.md says where each is from), each crash point and each pair of them, the
// planted defects, and the speed:
//
//	go test -v ./ha/hatest -run TestPlans
//	go test -v -timeout 0 ./ha/hatest -run 'CrashPoints' -args -sweep
//	go test -v ./ha/hatest -run TestMutants
//	go test ./ha/hatest -run '^$' -bench Simulation
package hatest
