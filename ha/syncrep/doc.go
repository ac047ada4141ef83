// Package syncrep runs the QuorumTracker of package ha for servers that another program, such as
// repmgr, manages.
//
// A [Keeper] keeps the primary's synchronous replication consistent with the quorum record in the
// store, so that the record never claims more copies of a commit than exist. It also checks whether a
// standby may be promoted. See examples/quorum.
package syncrep
