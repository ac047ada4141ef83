// Package ha provides the building blocks of a highly available PostgreSQL cluster, and a complete
// node that combines them.
//
// # The five pieces
//
// Each piece can be used by itself:
//
//   - [Locker] holds named locks in a distributed configuration store, with leases and fencing
//     tokens.
//   - [QuorumTracker] keeps the primary's synchronous_standby_names consistent with the quorum that
//     is recorded in the store.
//   - [Elector] chooses a new leader by comparing the WAL positions of the recorded nodes.
//   - [SwitchoverCoordinator] moves the primary to another node without data loss.
//   - [PostgresController] starts, stops, promotes, rewinds and clones the local server.
//
// The store ([dcs.Store]), the server and the node's durable state ([Disk]) are interfaces. The
// [library guide] shows how to use each piece.
//
// # Durability
//
// The store records the primary and its quorum members. A commit waits for k members, so k+1
// recorded nodes have it. An election needs the votes of all but k recorded nodes, so at least one
// voter has it too. Durability therefore depends on copies of the data and not on clocks. Leases
// serve only availability and the prevention of stale reads. See [Guarantees] for the exact
// guarantee and its exceptions, and [Protocol] for the rules that provide it.
//
// # Node
//
// [Node] combines the pieces in a reconcile loop. Each step observes the local server and the
// store, decides what the node should do ([role.Decide]), and performs one action. The decisions
// are made by packages that do no I/O and return plans, which carry the arguments for their
// executors. The records are read again before any action that cannot be undone.
//
// [NodeConfig] configures a node, [Node.Status] reports what it is doing and why, and [Policy] can
// veto some of its actions. Package [github.com/pghad/pghad/ha/admin] implements the operator
// commands, and package [github.com/pghad/pghad/ha/api] the REST API. [Architecture] traces a
// failover through the code.
//
// A program that runs a Node must meet these requirements:
//
//   - There is one Node per data directory, and one data directory per node name.
//   - The Disk is as durable as the data directory, and is located outside of it.
//   - The store is linearizable, as [dcs.Store] requires.
//   - [Node.Promise] is served to the other nodes, and NodeConfig.Peers can reach theirs. Otherwise
//     the primary stops when the store is unavailable for longer than a lease.
//   - All nodes of a cluster use the same [Timing], and Margin allows for an immediate shutdown.
//   - No other program starts or promotes the server, or changes the settings that the node
//     manages.
//
// # Using the pieces without a Node
//
// examples/lock and examples/quorum use one or two pieces, and examples/agent runs all of them in
// its own loop. Such a loop must follow these rules:
//
//   - Observe the server first and the store second, and base decisions only on these observations.
//     A store error does not mean that there is no leader.
//   - Store a primary's term as the promised term (Memory.Pledge) before following that primary.
//     While streaming, hold the lock quorum/members/<host>, whose value names the node's
//     incarnation. A voter releases that lock but remains a recorded member.
//   - When a lease ends (Lease.Context), stop the server within Margin, regardless of what the loop
//     is doing. Release a lock only after all server processes have exited.
//   - Start or promote a server with quorum.Config.Setting in effect. Open client access only when
//     quorum.Passed reports that k members have everything that clients would see.
//   - Call QuorumTracker.Forget whenever the server restarts.
//   - Rewind or replace data only if rejoin.Decide requires it, and reread the records immediately
//     before. A new clone is a new incarnation (LocalState.Incarnation), and counts only after it
//     has passed its minimum recovery point (LocalState.Floor).
//   - Publish `status` and `replics_info` on the primary, because switchovers are validated against
//     them. Publish members/<host>, which contains the server's address, on every node.
//   - Do not start a new step when only WAL positions have changed (see record.Reader). Otherwise
//     the loop never becomes idle.
//
// # Concurrency and errors
//
// [Node.Status], [Node.Promise] and [Node.Reconfigure] are safe for concurrent use. A
// QuorumTracker, Elector, SwitchoverCoordinator or Memory must be used by one goroutine at a time.
// Node.Run waits for its goroutines before it returns, and the pieces wait for theirs in Close.
//
// Use [errors.Is] to test for the errors of this package and of packages dcs and pg. The errors of
// package dcs indicate whether a failed write was certainly not applied or has an unknown outcome.
// After an unknown outcome, reread the record instead of repeating the write. Sizes and lags are
// measured in bytes of WAL.
//
// [Architecture]: https://github.com/pghad/pghad/blob/main/ARCHITECTURE.md#a-failover-through-the-code
// [Guarantees]: https://github.com/pghad/pghad/blob/main/docs/guarantees.md
// [Protocol]: https://github.com/pghad/pghad/blob/main/docs/protocol.md
// [library guide]: https://github.com/pghad/pghad/blob/main/docs/library.md
package ha
