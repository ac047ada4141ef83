// Package syncrep keeps a primary's synchronous replication consistent with the quorum record in
// the store, so that the record never claims more copies of a commit than exist. An election can
// then determine how many votes it needs to find every acknowledged commit.
//
// [Keeper] does this for servers that another program, such as repmgr, manages. It also checks
// whether a standby may be promoted. See examples/quorum.
//
// [QuorumTracker] provides the individual step, for use in a loop such as that of ha.Node. It
// inspects the server, gets the next change from package quorum, and writes either
// synchronous_standby_names or the `quorum` record.
package syncrep
