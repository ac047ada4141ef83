// Package ha is one node of a highly available PostgreSQL cluster, in a program of one's own.
//
// [Node] is a loop that observes, decides what the node is to do, and does one thing towards that. [NodeConfig] says what it needs,
// [Node.Status] what it does and why it waits, and [Policy] is what the program has to say about its steps.
//
// The parts that it joins work alone, too:
//
//   - [github.com/pghad/pghad/ha/syncrep] keeps synchronous_standby_names and the recorded quorum in step on a primary, in the only
//     safe order;
//   - [github.com/pghad/pghad/ha/leadership] elects a new leader, lets one that never stopped return after an outage of the store, and
//     moves the primary on purpose;
//   - [github.com/pghad/pghad/ha/localstate] keeps what a node must not forget;
//   - [github.com/pghad/pghad/ha/admin] is what operators ask of a cluster, and [github.com/pghad/pghad/ha/api] has REST and the
//     line between nodes;
//   - [github.com/pghad/pghad/dcs/lock] has the locks.
//
// Older names for these here are marked as deprecated.
//
// What a node needs from outside are interfaces: dcs.Store for the distributed
// configuration store, PostgresController (a union of small interfaces) for the local
// server, Disk for what a node must not forget. This package imports no implementation
// of them.
//
// # Durability
//
// The store records the primary and its quorum members. A commit waits for k members, so k+1 recorded
// nodes have it. An election needs the votes of all but k recorded nodes, so at least one voter has
// it too. Durability therefore depends on copies of the data and not on clocks. Leases serve only
// availability and the prevention of stale reads.
//
// The guarantee and its exceptions are stated in
// https://github.com/pghad/pghad/blob/main/docs/guarantees.md.
//
// # When a primary dies
//
// Each node runs the same loop, Node.step in node.go: observe the server and the store, decide what
// to do (role.Decide), and do one thing towards that (Node.act). Here a leads, b and c follow.
//
// PostgreSQL crashes on a, and its agent is well. There is no election as long as the server is soon back:
//
//  1. a still holds the leader lock, so its plan is to lead. What it does next, State.Step of package internal/lead says:
//     the server is started in place. Meanwhile a asks the others for no promises. Before they would miss it, it relies on the
//     lease of the leader lock again (writelease.Keeper).
//  2. Clients are admitted again when k members have flushed what the server has recovered.
//  3. If two starts fail, or recovery takes longer than about a second and another member can lead at once, a resigns: it
//     releases the lock, and b and c elect as follows.
//
// The machine of a is lost, or cut off from the network:
//
//  1. b and c are asked for no more promises, and the server of a does not answer them: after 1.3 times
//     Timing.Silence they miss a (reach.Primary), and say so. If a is only cut off, its write lease has
//     expired before that, and its server is stopped (writelease.Warrant.Enforce). Where a has not waived the
//     lease of the leader lock (leader.waive), that has to expire first, after Timing.TTL.
//  2. b and c observe that the leader is missed, or that there is none, and they are members: their plan is to elect
//     (follower.elect). The one that opens the election coordinates it, and deletes the lock of a. Each of them notes on disk
//     that it follows no older term, then isolates its server from WAL, then votes with its position
//     (leadership.Elector).
//  3. When there are votes enough, the coordinator names the most advanced node, say b. In one
//     transaction b takes the leader lock, becomes the recorded primary, with a as a member, and
//     reserves a timeline.
//  4. The next plan of b is to lead. Its server is still a standby, so it is promoted, with synchronous_standby_names set
//     before.
//  5. c observes that b leads, and its plan is to follow (follower.follow): after the promotion it
//     compares its history with that of b and streams from b. When k members have flushed what
//     clients of b would see, b admits clients.
//
// # When a node comes back
//
// Its plan is to follow the leader. What it does next with its server, State.Step of package
// internal/follow says, and follower.step carries that out. The scripts in its folder testdata/stories go
// through it line by line:
//
//   - A former primary may hold WAL that no other node has. Its server is isolated, and its history compared
//     with that of the leader: it follows as it is, is rewound, or gets a new copy of the data (rejoin.Decide).
//     If it is still a recorded member it asks the leader, before it discards data, whether that copy is needed
//     (rejoin.Spared). A node is recorded no more when others hold all that it could be needed for.
//   - A replica that was away for a day is compared in the same way, and streams from where it was. If it gets no stream it asks
//     the leader for the WAL that it needs. If that was removed, the replica gets a new copy.
//
// # Write leases
//
// A server may accept writes only under a write lease (package internal/writelease). It lasts as long as one of these:
//
//   - the lease of the leader lock;
//   - the follower leases of k members, in mode async of all: each has promised not to vote for a
//     while, so no other node can win an election. The leader asks the members directly when the
//     renewal of its lock is overdue, and so goes on while the store is away;
//   - maintenance.
//
// While all is well the leader waives the first, and rests on promises that are asked for all the time and last little longer than
// Timing.Silence: then its members may elect another node as soon as they miss it. See docs/protocol.md.
//
// The time of a lease counts from before its request. When the last one expires the server is stopped
// at once. A leader that has only follower leases writes no record.
//
// # The caller's duties
//
//   - One Node per data directory, one data directory per node name.
//   - The Disk survives what the data directory survives, and is not on it.
//   - The store is linearizable, as dcs.Store demands.
//   - Node.Promise is served to the other nodes, and NodeConfig.Peers reaches it; without both a
//     primary stops when the store is unavailable for longer than a lease.
//   - All nodes of a cluster have the same Timing. Margin is as long as an immediate stop of the server
//     takes.
//   - No other program writes the managed settings of the server, promotes it, or starts it.
//
// # Pieces without the Node
//
// Each piece works alone: examples/lock and examples/quorum use one or two of them, examples/agent
// all of them under a loop of its own. The duties of such a loop:
//
//   - It looks at the server first and at the store second, and decides from nothing else. An error of
//     the store does not mean that there is no leader.
//   - A node promises a primary's term before it follows that primary: Memory.Pledge. While a node
//     streams it holds the lock quorum/members/<host>, which names the incarnation of its data. A voter
//     has released that, and is still a recorded member.
//   - When a lease ends (Lease.Context) the server has to be stopped within Margin, whatever the loop
//     is doing. A lock is released when no process of the server is left, never before.
//   - A server is started or promoted with the setting of quorum.Config.Setting in force, and is opened
//     to clients when quorum.Passed says that k members hold what they would see.
//   - The QuorumTracker is told of each restart of the server (Forget).
//   - Data is rewound or replaced only when rejoin.Decide says so, with records that are read again
//     right before. A new copy is a new incarnation (LocalState.Incarnation), and counts only past its
//     minimum consistent position (LocalState.Floor).
//   - The primary publishes `status` and `replics_info`, by which a switchover is found possible, and
//     each node members/<host>, which says where its server is. A change of positions alone is no
//     reason for another step (record.Reader): a loop that reacts to each of them never becomes idle.
//
// # Concurrency, errors, units
//
// Node.Status, Node.Promise and Node.Reconfigure may be called by several goroutines
// at once. QuorumTracker, Elector, SwitchoverCoordinator and
// Memory belong to one goroutine at a time. Nothing here starts a goroutine that it does
// not wait for: Node.Run when it returns, the others in Close.
//
// Errors are branched on by errors.Is: those of this package, of dcs, which say whether a
// write is done, surely not done, or unknown, and of pg. What is unknown is looked at again,
// never repeated blindly. Sizes and lags are bytes of WAL, times are time.Duration.
//
// # Where the rules are
//
// Pure packages decide, from what was observed to what should be done. This package observes, carries out one step, and reads the
// records again before each step that cannot be undone. After a crash at any point the next observation leads to the same next
// step. Where a step rests on more than an observation shows, its plan is a question, and the step is taken again with the answer.
//
// To know what a node does, read these from top to bottom. Where they have scripts (testdata/stories), these tell it line by line.
// By default the lease of a lock lasts 10 s (TTL), a primary is missed after 1.3 s (Silence), a replica is recorded no more when it
// was away for 5 s (RemovalDelay), and an election may take 10 s (ElectionTimeout).
//
//  1. Package role: what a node is to be now. The order of its rules is the order of their weight.
//  2. Package internal/lead: a leader, from its election, or the crash of its server, to its end.
//  3. Package internal/follow: a replica, with a leader or without one. Package rejoin: what becomes of data that cannot follow
//     as it is.
//  4. Package election: which node opens an election, votes, and wins. Package switchover: a primary that hands over.
//  5. Package quorum: which replicas commits wait for, and what the store says of that.
//  6. internal/orders: an operator restarts a server, or has its data copied anew. internal/standby: the cluster follows another
//     one. internal/publish, internal/slots: what others are shown, and which WAL is kept for them. cascade: a replica that
//     streams from another one.
//
// Two rules are kept by goroutines of their own, since they must not wait for the loop: when a server may be written to no more
// (internal/writelease), and when a replica misses the primary (internal/reach, Primary).
//
// # Where they are carried out
//
// A file is named after the part of the node that it belongs to. What a part decides by is read from an observation in the file
// that ends in _view. In this order each step needs only those before it.
//
//  1. ha/timing, errors.go, events.go: what everything here shares. postgres.go and leadership.Peers:
//     what it needs from outside. pieces.go has the names of the pieces.
//  2. Package dcs/lock: locks and leases, as its doc.go shows them. Package ha/localstate: the durable state of a node, above all
//     its promised term.
//  3. Package ha/syncrep: synchronous_standby_names and the recorded quorum, one step at a time.
//  4. Package ha/leadership. elector.go: an election from the first observation to the new leader.
//     elector_return.go: leadership without an election, for a primary that never stopped.
//     switchover_coordinator.go: a switchover.
//  5. node.go: the loop; env.go has what its parts share.
//  6. observer.go reads the server and the store. observer_remembered.go keeps the records on disk and finds a stale store,
//     observer_lineage.go finds diverged data, and observer_rest.go says when the store need not be read.
//  7. server.go starts, stops and repoints the local PostgreSQL for all of them.
//  8. follower.go: a replica. follower_elect.go is for when there is no leader, follower_source.go says from which server to
//     stream, follower_restart.go restarts one that gets no stream, follower_rejoin.go and follower_beside.go get it another copy
//     of the data.
//  9. leader.go: a leader. leader_term.go has its leadership, from the beginning to the end. leader_quorum.go,
//     leader_switchover.go and leader_records.go are its duties. Package internal/writelease has the write lease, promise.go and
//     leader_promise.go the follower leases that extend it; leader_waive.go waives the lease of the lock, and leader_deadline.go
//     tells the server's guard process when the write lease ends.
//  10. standby.go: a node of a standby cluster. publisher.go and node_record.go: what the node shows. Package internal/reach tries
//     whether servers could connect, and namesake.go finds duplicate node names. The other files named after the node are for
//     its status, settings, orders, maintenance, start and end.
//
// # Words
//
// Some names in the code are older than the words of the comments:
//
//   - Office is the leadership of a node, for a term. A term has the number of its election.
//   - A Warrant is a write lease, a Promise a follower lease.
//   - A Pledge is the promised term: a node follows no primary of an older one.
//   - To fence a standby (Fencer) is to isolate it: WAL does not reach it, and it acknowledges nothing.
//   - The gate (Gatekeeper) is client access to a server, by its pg_hba.conf.
//   - D is the primary and the members that the store records. A member is a node with its
//     incarnation, or life: a new copy of the data is another member.
//   - The Floor of a copy is its minimum consistent position.
//   - Aside is the old data directory, kept beside a new copy until that has passed its floor.
//   - To stand (role.Stand) is to run an isolated standby and wait, not to be a candidate.
//   - A namesake is another agent under the same node name.
//   - A dcs.Guard is a condition of a transaction. The server's guard is the process
//     that outlives the agent: DeadlineSetter.
package ha
