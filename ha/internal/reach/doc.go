// Package reach determines which other nodes a node can reach.
//
// [Primary] is a replica's failure detector. It suspects the primary when the heartbeats have
// stopped and the primary's server does not respond. [Transfer] detects a primary that responds but
// delivers no WAL. [Peers] and [Access] check in advance that the node could reach the other agents
// and PostgreSQL servers during a failover. Their failures are reported as warnings until they are
// fixed.
package reach
