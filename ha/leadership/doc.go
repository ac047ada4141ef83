// Package leadership transfers the leadership of a cluster between nodes, by election when the
// leader has failed or by a planned switchover.
//
// This low-level package stays compatible, but most programs need only [github.com/pghad/pghad/ha].
//
// [Elector] takes part in elections for one node. It isolates the server, votes, and acquires the
// leader lock if the node wins. It also lets a primary that is still running resume its leadership
// after a store outage. [SwitchoverCoordinator] runs on the leader and hands the leadership to
// another node. An [Office] represents the leadership for one term.
//
// Packages election and switchover make the decisions. This package executes them with conditional
// store transactions, after saving the necessary state on disk (package localstate). ha.Node
// provides the loop that calls both.
package leadership
