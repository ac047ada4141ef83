// Package upkeep detects problems that are harmless now but cause trouble if they persist:
// unnecessarily retained WAL and dead rows, a lagging WAL archive or a gap in it, and exhausted
// replication slots or walsenders.
package upkeep
