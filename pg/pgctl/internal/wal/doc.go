// Package wal reads WAL records without a running server. Point-in-time recovery uses it to find
// the timeline that contains a recovery target, and major version upgrades use it to find changes
// that a logical replication slot has not delivered. Replicas use it to check WAL from the archive.
package wal
