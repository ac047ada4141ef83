// Package wal decodes the pages and records of PostgreSQL's WAL without a running server. [Reader]
// is the only parser; its callers decide which file supplies a page. The package also finds the
// timeline that contains a recovery target, and the changes that a logical replication slot has not
// delivered.
//
// The WAL must have the byte order of this host.
package wal
