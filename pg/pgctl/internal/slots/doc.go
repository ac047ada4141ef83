// Package slots manages the replication slots of a running server. It creates the slots that the
// cluster requests, advances inactive slots, and drops slots that would retain WAL or dead rows
// forever.
package slots
