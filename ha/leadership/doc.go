// Package leadership transfers the leadership of a cluster between nodes, by election when the
// leader has failed or by a planned switchover.
//
// [Elector] takes part in elections for one node. It isolates the server, votes, and acquires the
// leader lock if the node wins. It also lets a primary that is still running resume its leadership
// after a store outage. [SwitchoverCoordinator] runs on the leader and hands the leadership to
// another node. An [Office] represents the leadership for one term.
//
// Packages election and switchover make the decisions. This package executes them with conditional
// store transactions, after saving the necessary state on disk (package localstate).
//
// # Managing a server without ha.Instance
//
// ha.Instance and ha.Node enforce the following rules. A loop that uses neither must do so itself:
//
//   - Observe the server first and the store second, and base decisions only on these observations.
//     A store error does not mean that there is no leader.
//   - Store a primary's term as the promised term before following that primary, by passing the ID
//     and the nonce from record.Cluster.InOffice to Memory.Pledge.
//   - While streaming, hold the lock quorum/members/<host>, whose value names the node's
//     incarnation. A voter releases that lock but remains a recorded member.
//   - When a lease ends (Lease.Context), stop the server within Margin, regardless of what the loop
//     is doing. Release a lock only after all server processes have exited.
//   - Start or promote a server with quorum.Config.Setting in effect. Open client access only when
//     quorum.Passed reports that k members have everything that clients would see.
//   - Call QuorumTracker.Forget whenever the server restarts, and set ha.SwitchoverConfig.Tracker.
//   - Rewind or replace data only if rejoin.Decide requires it, and reread the records immediately
//     before. A new clone is a new incarnation (LocalState.Incarnation), and counts only after it
//     has passed its minimum recovery point (LocalState.Floor).
//   - Publish `status` and `replics_info` on the primary, because switchovers are validated against
//     them. Publish members/<host>, which contains the server's address, on every node.
//   - Do not start a new step when only WAL positions have changed (see record.Reader). Otherwise
//     the loop never becomes idle.
package leadership
