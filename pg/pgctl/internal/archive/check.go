package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the checks that run while another controller manages the server.

// Check implements servercheck.Inspector.CheckArchive. The session must belong to a superuser. Errors
// refer the operator to serverLog.
func (a *Archiver) Check(ctx context.Context, session *client.Session, serverLog string) (result servercheck.ArchiveTest, _ error) {
	row, err := session.Row(ctx, "SELECT pg_is_in_recovery(), current_setting('archive_mode'), reset_val, now() FROM pg_settings WHERE name = 'archive_command'")
	if err != nil {
		return result, err
	}
	script, err := host.ReadIfExists(a.statePath(scriptFile))
	if err != nil {
		return result, err
	}
	command := a.Settings().Command
	usesScript := strings.HasSuffix(row[2], scriptFile+"'") && script == scriptFor(command)
	isInline := strings.HasSuffix(row[2], "\n"+command) // The agent is from an earlier release.
	switch {
	case !usesScript && !isInline:
		return result, notReadyError("PostgreSQL does not use the configured archive command yet; run sudo pghad reload")
	case row[1] == "off":
		return result, notReadyError("PostgreSQL must restart before it archives; run sudo pghad restart --pending")
	case row[0] == "t":
		result.OnStandby = true
		result.Segment, err = a.fetchLatest(ctx, session)
		return result, err
	}
	if result.Segment, err = switchWAL(ctx, session); err != nil {
		return result, err
	}
	local, err := os.ReadFile(a.walPath(result.Segment)) // A checkpoint may soon recycle the file.
	if err != nil {
		return result, err
	}
	if err := a.awaitArchived(ctx, session, result.Segment, row[3], serverLog); err != nil {
		return result, err
	}
	return result, a.fetchBack(ctx, result.Segment, local)
}

// fetchLatest fetches the last segment that a standby knows to be archived, and returns its name.
func (a *Archiver) fetchLatest(ctx context.Context, session *client.Session) (string, error) {
	rows, err := session.Rows(ctx, "SELECT restart_lsn, pg_last_wal_replay_lsn() FROM pg_replication_slots "+
		"WHERE restart_lsn IS NOT NULL AND slot_name = "+client.QuoteLiteral(pg.ArchiveSlot))
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return "", notReadyError("this replica knows of no archived WAL; run the command on the primary first")
	}
	unarchived, errSlot := pg.ParseLSN(rows[0][0])
	replayed, errReplay := pg.ParseLSN(rows[0][1])
	local, errData := datadir.ReadBackup(a.cfg.DataDir)
	if err := errors.Join(errSlot, errReplay, errData); err != nil {
		return "", err
	}
	timeline, err := datadir.TimelineOf(a.walPath(), local.Geometry, replayed)
	if err != nil {
		return "", err
	}
	lineage := datadir.LineageOf(a.walPath(), timeline)
	size := local.Geometry.Segment
	boundary := unarchived - unarchived%pg.LSN(size)
	// The slot follows the primary's with a delay, so the first archived segment may still be ahead of it.
	if name := segmentBefore(lineage, boundary+pg.LSN(size), size); a.canFetch(ctx, name) {
		return name, nil
	}
	name := segmentBefore(lineage, boundary, size)
	if _, err := a.peek(ctx, name); err != nil {
		return name, fmt.Errorf("%w; if archiving has just been turned on, run the command on the primary first", err)
	}
	return name, nil
}

func (a *Archiver) canFetch(ctx context.Context, name string) bool {
	_, err := a.peek(ctx, name)
	return err == nil
}

// notReadyError explains why a check cannot run.
type notReadyError string

func (e notReadyError) Error() string { return string(e) }
func (notReadyError) Unwrap() error   { return errors.ErrUnsupported }

// switchWAL completes the current WAL segment and returns its name.
func switchWAL(ctx context.Context, session *client.Session) (string, error) {
	// An empty segment cannot be completed, so write a record first. It needs no transaction ID.
	rows, err := session.Rows(ctx, "SELECT pg_walfile_name(pg_logical_emit_message(false, 'pghad', 'archive')); SELECT pg_switch_wal()")
	if err != nil {
		return "", fmt.Errorf("could not complete a WAL segment: %w", err)
	}
	return rows[0][0], nil
}

// awaitArchived waits until a segment has left the queue. It fails once the archive command has
// failed after the given time, unless a later attempt has succeeded.
func (a *Archiver) awaitArchived(ctx context.Context, session *client.Session, segment, since, log string) error {
	const interval = 200 * time.Millisecond
	for {
		if waiting, err := datadir.IsWaiting(a.cfg.DataDir, segment); err != nil || !waiting {
			return err
		}
		// PostgreSQL retries a file twice, at intervals of a second.
		failed, err := session.Rows(ctx, "SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > greatest(last_archived_time,"+
			client.QuoteLiteral(since)+") AND last_failed_time < now() - interval '2 s'")
		if len(failed) > 0 {
			return fmt.Errorf("the archive command fails for %s; its output is in %s", failed[0][0], log)
		}
		if err == nil {
			err = timectx.Sleep(ctx, a.cfg.Clock, interval)
		}
		if err != nil {
			return fmt.Errorf("%s has not been archived: %w; see %s", segment, err, log)
		}
	}
}

// fetchBack verifies that the archive has a segment that was just archived, with the given content.
func (a *Archiver) fetchBack(ctx context.Context, segment string, content []byte) error {
	const remedy = "check that both commands use the same archive, and that no other cluster writes to it"
	geometry := wal.Geometry{Segment: uint64(len(content))}
	timeline, end, _ := datadir.SegmentEnd(segment, geometry.Segment)
	previous := geometry.FileName(timeline, end-pg.LSN(2*geometry.Segment))
	reader := a.newReader([]string{previous, wal.HistoryName(timeline)}, checkRetryTime)
	archived, err := reader.Read(ctx, segment)
	switch {
	case err != nil:
		return a.Shell().Fault(err, "check the archive and the restore command")
	case archived == nil:
		return a.Shell().Fault(fmt.Errorf("the archive command succeeded for %s, but the archive does not have that file", segment), remedy)
	case !bytes.Equal(archived, content):
		return fmt.Errorf("the restore command returned other content for %s than was archived; %s", segment, remedy)
	}
	return nil
}

// RepairTimelines archives the history files that are missing below the timeline of an archived
// segment, and returns their IDs.
func (a *Archiver) RepairTimelines(ctx context.Context, segment string) ([]pg.Timeline, error) {
	timeline, _, valid := datadir.SegmentEnd(segment, 1)
	if !valid {
		return nil, fmt.Errorf("invalid WAL segment name %q", segment)
	}
	timelines, err := a.timelines(timeline)
	if err != nil {
		return nil, err
	}
	reader := a.newReader([]string{segment}, checkRetryTime)
	added, err := a.complete(ctx, timelines, reader)
	if err != nil {
		return added, err
	}
	later, err := reader.Read(ctx, wal.HistoryName(timeline+1))
	if later != nil {
		return added, fmt.Errorf(`%w; see "archive_timelines" in /usr/share/doc/pghad/docs/runbooks.md`, laterTimelineError(timeline))
	}
	return added, err
}

// checkRetryTime is how long a check retries a request that the archive does not answer.
const checkRetryTime = 5 * time.Second
