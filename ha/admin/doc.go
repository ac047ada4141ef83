// Package admin implements operator actions on a cluster: switchover, failover, maintenance mode,
// configuration changes, node removal, and recovery of lost records.
//
// An Operator writes a request to the store and watches how the nodes respond. It needs only the
// store, not a node or a PostgreSQL server.
package admin
