// Package datadir reads the files in a data directory of PostgreSQL 13 to 19: the control file, WAL
// segments, timeline history files, postmaster.pid and PG_VERSION. It selects the WAL files, and
// package wal decodes them. Only SendAgain, MarkArchived and CompleteFirstSegments modify the
// directory.
package datadir
