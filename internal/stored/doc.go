// Package stored defines the versioned values under a cluster's keys, and their encoding. The
// Node, the REST API and the command line share it. Values are JSON, except where pgconsul or
// Patroni use plain text. A record in a newer format is always an error (ErrNewer).
//
// Parse decodes the result of one List into a Cluster. That is not a consistent snapshot across
// keys, so callers must follow these rules:
//
//   - Guard each write on every record that it depends on. A write that only the primary may make
//     must also be guarded on the fencing token of `leader`.
//   - Check Errs first. An unreadable record has the zero value, which otherwise means that the
//     record does not exist.
//   - After a write with an unknown outcome, read and rewrite the record before relying on it; see
//     package dcs.
//
// In JSON, an LSN is a string, or a number of bytes where Patroni uses one. Durations include their
// unit. The types in this package are plain values that can be read concurrently. Only a Reader has
// internal state.
package stored
