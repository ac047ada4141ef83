package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the checks that use a running server while another controller manages it.

// withRunningServer calls check with a superuser session on the local server.
func withRunningServer(ctx context.Context, config Config, check func(*Controller, *client.Session) error) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	session, err := c.sessions.connectTo(ctx, c.cfg.Superuser, c.cfg.Database)
	if err != nil {
		return fmt.Errorf("could not connect to PostgreSQL on this node: %w", err)
	}
	defer session.Close()
	if err := c.requireOwnServer(ctx, session); err != nil {
		return err
	}
	return check(c, session)
}

// requireOwnServer returns an error unless the session's server runs on the data directory. While
// that server is down, another one on the host can take its socket.
func (c *Controller) requireOwnServer(ctx context.Context, session *client.Session) error {
	ctx, cancel := c.withStatementTimeout(ctx, "data directory query")
	defer cancel()
	row, err := session.Row(ctx, "SHOW data_directory")
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	own, err := os.Stat(c.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	if used, err := os.Stat(row[0]); err != nil || !os.SameFile(own, used) {
		return fmt.Errorf("%w: socket %s belongs to a server whose data directory is %s, not %s",
			pg.ErrNotRunning, c.cfg.socketPath(), row[0], c.cfg.DataDir)
	}
	return nil
}

// CheckPassword implements servercheck.Inspector.
func (i inspector) CheckPassword(ctx context.Context, role, password string) error {
	return withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		ctx, cancel := c.withStatementTimeout(ctx, "password check")
		defer cancel()
		rows, err := session.Rows(ctx, "SELECT rolpassword, rolpassword LIKE 'SCRAM%' FROM pg_authid WHERE rolname ="+client.QuoteLiteral(role))
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return pg.ErrPassword
		}
		verifier := rows[0][0]
		isSCRAM := rows[0][1] == "t"
		if isSCRAM && !client.IsVerifierOf(verifier, password) {
			return pg.ErrPassword
		}
		return nil
	})
}

// CheckArchive implements servercheck.Inspector.
func (i inspector) CheckArchive(ctx context.Context) (segment string, err error) {
	err = withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		row, err := session.Row(ctx, "SELECT pg_is_in_recovery(), current_setting('archive_mode'), reset_val, now() FROM pg_settings WHERE name = 'archive_command'")
		if err != nil {
			return err
		}
		script, err := host.ReadIfExists(c.statePath(archiveScript))
		usesScript := strings.HasSuffix(row[2], archiveScript+"'") && script == scriptFor(i.config.Archive.Command)
		isInline := strings.HasSuffix(row[2], "\n"+i.config.Archive.Command) // The agent is from an earlier release.
		switch {
		case err != nil:
			return err
		case row[0] == "t":
			return notReadyError("this node is a replica, and only the primary archives; run the command on the primary")
		case !usesScript && !isInline:
			return notReadyError("PostgreSQL does not use the configured archive command yet; run sudo pghad reload")
		case row[1] == "off":
			return notReadyError("PostgreSQL must restart before it archives; run sudo pghad restart --pending")
		}
		if segment, err = switchWAL(ctx, session); err != nil {
			return err
		}
		local, err := os.ReadFile(c.dataPath("pg_wal", segment)) // A checkpoint may soon recycle the file.
		if err != nil {
			return err
		}
		if err := c.archiveQueue.awaitArchived(ctx, session, segment, row[3]); err != nil {
			return err
		}
		return c.fetchBack(ctx, segment, local)
	})
	return segment, err
}

// checkRetryTime is how long a check retries a request that the archive does not answer.
const checkRetryTime = 5 * time.Second

// fetchBack verifies that the archive has a segment that was just archived, with the given content.
func (c *Controller) fetchBack(ctx context.Context, segment string, content []byte) error {
	const remedy = "check that both commands use the same archive, and that no other cluster writes to it"
	geometry := wal.Geometry{Segment: uint64(len(content))}
	timeline, end, _ := datadir.SegmentEnd(segment, geometry.Segment)
	previous := geometry.FileName(timeline, end-pg.LSN(2*geometry.Segment))
	reader := c.newArchiveReader(c.cfg.Archive.RestoreCommand, []string{previous, wal.HistoryName(timeline)})
	reader.RetryTime = checkRetryTime
	archived, err := reader.Read(ctx, segment)
	switch {
	case err != nil:
		return c.archiveFault(err, "check the archive and the restore command")
	case archived == nil:
		return c.archiveFault(fmt.Errorf("the archive command succeeded for %s, but the archive does not have that file", segment), remedy)
	case !bytes.Equal(archived, content):
		return fmt.Errorf("the restore command returned other content for %s than was archived; %s", segment, remedy)
	}
	return nil
}

// RepairArchiveTimelines implements servercheck.Inspector.
func (i inspector) RepairArchiveTimelines(ctx context.Context, segment string) (added []pg.Timeline, _ error) {
	c, err := i.config.forCheck()
	if err != nil {
		return nil, err
	}
	defer c.end()
	timeline, _, valid := datadir.SegmentEnd(segment, 1)
	if !valid {
		return nil, fmt.Errorf("invalid WAL segment name %q", segment)
	}
	timelines, err := c.timelines.timelines(timeline)
	if err != nil {
		return nil, err
	}
	reader := c.newArchiveReader(i.config.Archive.RestoreCommand, []string{segment})
	reader.RetryTime = checkRetryTime
	if added, err = c.timelines.complete(ctx, timelines, reader); err != nil {
		return added, err
	}
	later, err := reader.Read(ctx, wal.HistoryName(timeline+1))
	if later != nil {
		return added, fmt.Errorf(`%w; see "archive_timelines" in /usr/share/doc/pghad/docs/runbooks.md`, laterTimelineError(timeline))
	}
	return added, err
}

// notReadyError explains why a check cannot run.
type notReadyError string

func (e notReadyError) Error() string { return string(e) }
func (notReadyError) Unwrap() error   { return errors.ErrUnsupported }

// awaitArchived waits until a segment has left the queue. It fails once the archive command has
// failed after the given time, unless a later attempt has succeeded.
func (q *archiveQueue) awaitArchived(ctx context.Context, session *client.Session, segment, since string) error {
	const interval = 200 * time.Millisecond
	for {
		if waiting, err := datadir.IsWaiting(q.cfg.DataDir, segment); err != nil || !waiting {
			return err
		}
		// PostgreSQL retries a file twice, at intervals of a second.
		failed, err := session.Rows(ctx, "SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > greatest(last_archived_time,"+
			client.QuoteLiteral(since)+") AND last_failed_time < now() - interval '2 s'")
		log := filepath.Join(q.cfg.StateDir, "postgresql.log")
		if len(failed) > 0 {
			return fmt.Errorf("the archive command fails for %s; its output is in %s", failed[0][0], log)
		}
		if err == nil {
			err = timectx.Sleep(ctx, q.clock, interval)
		}
		if err != nil {
			return fmt.Errorf("%s has not been archived: %w; see %s", segment, err, log)
		}
	}
}
