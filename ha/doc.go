// Package ha provides five pieces for highly available PostgreSQL clusters. An [Instance] connects
// them for a control loop that you write, and a [Node] runs them in a complete loop of its own.
//
// # The five pieces
//
// Each piece can be used by itself:
//
//   - [Locker] holds named locks in a distributed configuration store, with leases and fencing
//     tokens. Package [github.com/pghad/pghad/dcs/lock] has its methods.
//   - [QuorumTracker] keeps the primary's synchronous_standby_names consistent with the quorum that
//     is recorded in the store.
//   - [Elector] chooses a new leader by comparing the WAL positions of the recorded nodes.
//   - [SwitchoverCoordinator] moves the primary to another node without data loss.
//   - [PostgresController] starts, stops, promotes, rewinds and clones the local server. Package
//     [github.com/pghad/pghad/pg] has its methods, as Controller.
//
// The store ([dcs.Store]), the server and the node's durable state ([Disk]) are interfaces. The
// pieces find a cluster's records through [record.Keys]; see [record.NewKeys].
//
// # Durability
//
// The store records the primary and its quorum members. A commit waits for k members, so k+1
// recorded nodes have it. An election needs the votes of all but k recorded nodes, so at least one
// voter has it too. Durability therefore depends on copies of the data and not on clocks. Leases
// serve only availability and the prevention of stale reads. See [Guarantees] for the exact
// guarantee and its exceptions, and [Protocol] for the rules that provide it.
//
// # Instance
//
// An [Instance] enforces the safety rules, and leaves the loop and the policy to you:
//
//	for err == nil {
//		action, _ := instance.Observe(ctx)
//		switch action {
//		case role.Bootstrap:
//			instance.CreateCluster(ctx) // on one node only
//		case role.Elect:
//			instance.Vote(ctx) // runs the Elector
//		case role.Lead:
//			instance.Lead(ctx, serve) // serve runs the SwitchoverCoordinator and the QuorumTracker
//		case role.Follow:
//			if errors.Is(instance.Follow(ctx), ha.ErrRebuildNeeded) {
//				instance.Rebuild(ctx)
//			}
//		}
//		err = instance.Wait(ctx)
//	}
//	instance.Close(ctx)
//
// A call in the wrong order returns [ErrOutOfOrder]. The [library guide] builds a small daemon
// around this loop, and tests it in the simulator.
//
// # Node
//
// [Node] combines the pieces in a reconcile loop. Each step observes the local server and the
// store, decides what the node should do, and performs one action. The decisions
// are made by packages that do no I/O and return plans, which carry the arguments for their
// executors. The records are read again before any action that cannot be undone.
//
// [NodeConfig] configures a node, [Node.Status] reports what it is doing and why, and [Policy] can
// veto some of its actions. Package [github.com/pghad/pghad/ha/admin] implements the operator
// commands, and package [github.com/pghad/pghad/ha/api] the REST API. [Architecture] traces a
// failover through the code.
//
// # API
//
// Give an Instance or a Node an [API] from package ha/api. Otherwise there is no fast failover, and
// the primary stops when the store is unavailable for longer than a lease.
//
// # Requirements
//
// A program that runs an Instance or a Node must ensure the following:
//
//   - There is one Instance or Node per data directory, and one data directory per node name.
//   - The Disk is as durable as the data directory, and is located outside of it.
//   - The store is linearizable, as [dcs.Store] requires.
//   - All nodes of a cluster use the same [Timing], and Margin allows for an immediate shutdown.
//   - No other program starts or promotes the server, or changes the settings that the node
//     manages.
//
// # Concurrency and errors
//
// A Locker, [Instance.Status], [Node.Status], [Node.Promise] and [Node.Reconfigure] are safe for
// concurrent use. Otherwise an Instance, QuorumTracker, Elector, SwitchoverCoordinator or Memory
// must be used by one goroutine at a time. Node.Run waits for its goroutines before it returns, and
// an Instance and the pieces wait for theirs in Close.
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
