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
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the checks that run while another controller manages the server.

// Check archives a new segment of a running primary, reads it back, and returns its name. The session
// must belong to a superuser. Errors refer the operator to serverLog.
func (a *Archiver) Check(ctx context.Context, session *client.Session, serverLog string) (segment string, _ error) {
	row, err := session.Row(ctx, "SELECT pg_is_in_recovery(), current_setting('archive_mode'), reset_val, now() FROM pg_settings WHERE name = 'archive_command'")
	if err != nil {
		return "", err
	}
	script, err := host.ReadIfExists(a.statePath(scriptFile))
	if err != nil {
		return "", err
	}
	command := a.Settings().Command
	usesScript := strings.HasSuffix(row[2], scriptFile+"'") && script == scriptFor(command)
	isInline := strings.HasSuffix(row[2], "\n"+command) // The agent is from an earlier release.
	switch {
	case row[0] == "t":
		return "", notReadyError("this node is a replica, and only the primary archives; run the command on the primary")
	case !usesScript && !isInline:
		return "", notReadyError("PostgreSQL does not use the configured archive command yet; run sudo pghad reload")
	case row[1] == "off":
		return "", notReadyError("PostgreSQL must restart before it archives; run sudo pghad restart --pending")
	}
	if segment, err = switchWAL(ctx, session); err != nil {
		return "", err
	}
	local, err := os.ReadFile(a.walPath(segment)) // A checkpoint may soon recycle the file.
	if err != nil {
		return segment, err
	}
	if err := a.awaitArchived(ctx, session, segment, row[3], serverLog); err != nil {
		return segment, err
	}
	return segment, a.fetchBack(ctx, segment, local)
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
