package pgctl

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file handles a primary that has stopped assigning transaction IDs or multixact IDs to prevent
// wraparound. The limits follow from replicated state, so every standby would refuse the same writes
// after a promotion, and a failover would only interrupt the VACUUM that lifts them.

// agesQuery reads the ages of the oldest IDs as one JSON value, which decodes into idAges. Like
// PostgreSQL, it ignores databases that an interrupted DROP DATABASE has left invalid.
const agesQuery = `(SELECT json_build_object('xid', max(age(datfrozenxid)), 'multixact', max(mxid_age(datminmxid)))
 FROM pg_database WHERE datconnlimit <> -2)`

// idAges is the result of agesQuery.
type idAges struct {
	XID       int `json:"xid"`
	MultiXact int `json:"multixact"`
}

// refusal describes the limit that a server of the given version has reached, or returns "". See
// SetTransactionIdLimit and SetMultiXactIdLimit in PostgreSQL.
func (a idAges) refusal(version int) string {
	xidMargin := 3_000_000
	multiXactMargin := 3_000_000
	if version < 140000 {
		xidMargin = 1_000_000
		multiXactMargin = 100
	}
	switch {
	case a.XID >= math.MaxInt32-xidMargin:
		return "PostgreSQL is not assigning transaction IDs, to avoid wraparound data loss"
	case a.MultiXact >= math.MaxInt32-multiXactMargin:
		return "PostgreSQL is not assigning multixact IDs, to avoid wraparound data loss, so concurrent row locks and foreign key checks fail"
	}
	return ""
}

// nearXIDLimitQuery reports whether the oldest transaction ID is old enough to explain an error. It
// includes the server's own record of that ID, which can be older than the one in the catalog.
const nearXIDLimitQuery = `SELECT greatest((SELECT max(age(datfrozenxid)) FROM pg_database), age(oldest_xid)) > 2000000000 FROM pg_control_checkpoint()`

// xidRefusal returns PostgreSQL's message if a statement has failed because no transaction ID can be
// assigned. Otherwise it returns the statement's error.
func xidRefusal(ctx context.Context, s *client.Session, failure error) (string, error) {
	refusal, ok := errors.AsType[*pgconn.PgError](failure)
	// I/O errors, full disks and crashes have other codes, and another node may not have them.
	if !ok || refusal.Code != client.ProgramLimitExceeded {
		return "", failure
	}
	// PostgreSQL uses the same code for unrelated limits.
	if row, err := s.Row(ctx, nearXIDLimitQuery); err != nil || row[0] != "t" {
		return "", errors.Join(failure, err)
	}
	return refusal.Message, nil
}

// asyncMarker is a WAL record that needs no transaction ID. Without a commit, no session flushes the
// record, so it becomes durable only when the WAL writer does.
type asyncMarker struct {
	end     pg.LSN
	flushed pg.LSN        // the server's flush position when the record was written
	within  time.Duration // the time that a healthy WAL writer may take to flush it
}

func writeAsyncMarker(ctx context.Context, s *client.Session, content string) (m asyncMarker, err error) {
	row, err := s.Row(ctx, "SELECT pg_logical_emit_message(false, 'pghad',"+client.QuoteLiteral(content)+"), pg_current_wal_flush_lsn(), "+
		"(extract(epoch FROM current_setting('wal_writer_delay')::interval) * 1000)::int")
	if err != nil {
		return m, err
	}
	end, endErr := pg.ParseLSN(row[0])
	flushed, flushedErr := pg.ParseLSN(row[1])
	delay, delayErr := strconv.Atoi(row[2])
	// PostgreSQL documents three times wal_writer_delay as the bound for an asynchronous commit.
	return asyncMarker{end, flushed, 3 * time.Duration(delay) * time.Millisecond}, errors.Join(endErr, flushedErr, delayErr)
}

// flushMarker writes a marker record to a primary's WAL, and returns its position once it is flushed.
func (b *base) flushMarker(ctx context.Context, s *client.Session, content string) (pg.LSN, error) {
	row, err := s.Row(ctx, "SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_logical_emit_message(true, 'pghad',"+client.QuoteLiteral(content)+") END")
	switch {
	case err == nil && row[0] == "":
		return 0, errors.New("server is not a primary")
	case err == nil:
		return pg.ParseLSN(row[0])
	}
	if _, err := xidRefusal(ctx, s, err); err != nil {
		return 0, err
	}
	marker, err := writeAsyncMarker(ctx, s, content)
	if err != nil {
		return 0, err
	}
	for {
		row, err := s.Row(ctx, "SELECT pg_current_wal_flush_lsn() >= '"+marker.end.String()+"'")
		if err != nil || row[0] == "t" {
			return marker.end, err
		}
		if err := timectx.Sleep(ctx, b.clock, b.cfg.timeouts.Poll); err != nil {
			return 0, fmt.Errorf("the WAL writer did not flush %s: %w", marker.end, err)
		}
	}
}
