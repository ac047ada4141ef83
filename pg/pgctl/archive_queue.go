package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walarchive"
)

// archiveQueue monitors the files that a primary has not archived yet.
//
// A new primary cannot know exactly which files its predecessor archived, so it queues some of them
// again. Many archive commands refuse to overwrite a file, even with identical content, and
// PostgreSQL would retry such a file forever. archiveQueue removes it from the queue once there is
// evidence that the archive has it.
type archiveQueue struct {
	*base
	archiver *archiver
	sessions *sessions
	work     backgroundTask // runs check

	// The following fields are protected by mu.
	busy    bool
	checked time.Time // when the last check ended
	failure string    // the failure that the last check could not resolve, or ""
}

const (
	// archiveCheckInterval is the interval between checks while a file is waiting.
	archiveCheckInterval = 3 * time.Second
	// archiveFailureThreshold is how long a file may wait before a failing command is reported.
	archiveFailureThreshold = 30 * time.Second
)

// observe returns the value of pg.Status.ArchiveProblem for a primary. If a file is waiting, it also
// starts a check in the background, because pg_stat_archiver can block before PostgreSQL 15.
func (q *archiveQueue) observe(timeline pg.Timeline) string {
	if q.archiving.Load().Command == "" {
		return ""
	}
	now := q.clock.Now()
	since := q.listings.WaitingSince(q.cfg.DataDir)
	waiting := !since.IsZero() && now.Sub(since) >= archiveCheckInterval
	q.mu.Lock()
	if !waiting {
		q.failure = ""
	}
	failure := q.failure
	due := waiting && !q.busy && now.Sub(q.checked) >= archiveCheckInterval
	q.busy = q.busy || due
	q.mu.Unlock()
	if due {
		q.work.Start(q.lifetime, func(ctx context.Context) {
			failure, err := q.check(ctx, timeline)
			if err != nil {
				q.log.Debug("could not resolve a failure of the archive command", "error", err.Error())
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			q.busy = false
			q.checked = q.clock.Now()
			q.failure = failure
		})
	}
	switch {
	case failure != "" && now.Sub(since) >= archiveFailureThreshold:
		return failure
	case waiting && now.Sub(since) >= archiveDelayThreshold: // a command that hangs or cannot run has no recorded failures
		return "WAL has been waiting for the archive command for more than " + archiveDelayThreshold.String()
	}
	return ""
}

// check tries to unblock the queue if the archive command is failing. It returns a description of the
// failure if the queue remains blocked.
func (q *archiveQueue) check(ctx context.Context, timeline pg.Timeline) (failure string, err error) {
	session, err := q.sessions.connectFor(ctx, "archive check")
	if err != nil {
		return "", err
	}
	defer session.Close()
	rows, err := session.Rows(ctx, "SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > pg_postmaster_start_time()")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	failed := rows[0][0]
	waiting, err := datadir.Waiting(q.cfg.DataDir)
	if err != nil || !slices.Contains(waiting, failed) {
		return "", err
	}
	others := slices.DeleteFunc(waiting, func(name string) bool { return name == failed || !isInherited(name, timeline) })
	readable := q.archiving.Load().RestoreCommand != ""
	switch {
	case !isInherited(failed, timeline):
		// A readable copy does not show that the command has done all of its work, so the file stays.
		if readable && errors.Is(q.compareArchived(ctx, failed, identical), errArchiveDiffers) {
			return fmt.Sprintf("the archive already has a file named %s with different content; "+
				"either a copy was interrupted, or another primary has used timeline %d", failed, timeline), nil
		}
		err = walarchive.ErrDeclined
	case readable:
		err = q.skipArchived(ctx, failed, others)
	default:
		err = q.skipRefused(ctx, session, timeline, failed, others)
	}
	switch {
	case errors.Is(err, errArchiveDiffers):
		return "the archive already has a file named " + failed + " with different content", err
	case err != nil:
		return "the archive command fails for " + failed, err
	}
	return "", session.Exec(ctx, "SELECT pg_reload_conf()") // wakes the archiver
}

// isInherited reports whether a file belongs to an earlier timeline, so that a former primary may
// have archived it. File names start with the timeline.
func isInherited(name string, timeline pg.Timeline) bool { return name < timeline.Hex() }

// skipArchived removes the inherited files from the queue that the archive does not need. It returns an
// error if the failed file is not one of them.
func (q *archiveQueue) skipArchived(ctx context.Context, failed string, others []string) error {
	if err := q.compareArchived(ctx, failed, walarchive.Serves); err != nil {
		return err
	}
	archived := []string{failed}
	for _, name := range others {
		if q.compareArchived(ctx, name, walarchive.Serves) == nil { // PostgreSQL tries the remaining files itself
			archived = append(archived, name)
		}
	}
	q.log.Info("skipping WAL files that are already in the archive", "files", len(archived))
	return q.markArchived(archived...)
}

// skipRefused is the equivalent of skipArchived for an archive that cannot be read. The command's
// exit status does not distinguish an existing file from an outage, so the files are skipped only if
// they are refused in two successive passes, the second of which archives nothing, and the archive
// accepts a new segment before and after each pass.
func (q *archiveQueue) skipRefused(ctx context.Context, session *client.Session, timeline pg.Timeline, failed string, others []string) error {
	refused := append([]string{failed}, others...)
	progressed := false
	for pass := 0; ; pass++ {
		if err := q.archiveNewSegment(ctx, session, timeline); err != nil {
			return err
		}
		if pass >= 2 && !progressed {
			break
		}
		var again []string
		for _, name := range refused {
			switch err := q.archive(ctx, name); {
			case errors.Is(err, walarchive.ErrDeclined):
				again = append(again, name)
			// PostgreSQL does not get past the failed file, so it cannot run the command for another
			// file at the same time as this function. That ends if the failure was transient.
			case err != nil, name == failed:
				return err
			}
		}
		progressed = len(again) < len(refused)
		refused = again
	}
	q.log.Warn("the archive command accepts new WAL but refuses files of the former primary; assuming that they are already archived",
		"files", len(refused), "first", slices.Min(refused), "last", slices.Max(refused), "hint", "configure a restore command so that their content can be verified")
	return q.markArchived(refused...)
}

// archiveNewSegment archives a segment of the current timeline. If none is waiting, it completes one.
func (q *archiveQueue) archiveNewSegment(ctx context.Context, session *client.Session, timeline pg.Timeline) error {
	for range 2 {
		waiting, err := datadir.Waiting(q.cfg.DataDir)
		if err != nil {
			return err
		}
		for _, name := range waiting {
			if owner, _, isSegment := datadir.SegmentEnd(name, 1); isSegment && owner == timeline {
				return q.archive(ctx, name)
			}
		}
		if _, err := switchWAL(ctx, session); err != nil {
			return err
		}
	}
	return errors.New("no WAL segment is waiting after a segment switch")
}

// switchWAL completes the current WAL segment and returns its name.
func switchWAL(ctx context.Context, session *client.Session) (string, error) {
	// An empty segment cannot be completed, so write a record first. It needs no transaction ID.
	rows, err := session.Rows(ctx, "SELECT pg_walfile_name(pg_logical_emit_message(false, 'pghad', 'archive')); SELECT pg_switch_wal()")
	if err != nil {
		return "", fmt.Errorf("could not complete a WAL segment: %w", err)
	}
	return rows[0][0], nil
}

// archive runs the archive command for a waiting file, subject to the same permit as in PostgreSQL.
func (q *archiveQueue) archive(ctx context.Context, name string) error {
	return q.archiveWith(ctx, q.archiver.archiveCommand(), name)
}

// archiveWith runs a command for a waiting file, and then removes the file from the queue.
func (q *archiveQueue) archiveWith(ctx context.Context, command, name string) error {
	ctx, cancel := timectx.With(ctx, q.clock, process.FileCommandTimeout, "archive command for "+name)
	defer cancel()
	if err := q.shell().Run(ctx, command, name, "pg_wal/"+name); err != nil {
		return fmt.Errorf("could not archive %s: %w", name, err)
	}
	return q.markArchived(name)
}

// markArchived removes files from the queue. It handles the first file last, because that is the one
// that holds PostgreSQL back from the others.
func (q *archiveQueue) markArchived(names ...string) error {
	for _, name := range slices.Backward(names) {
		if err := datadir.MarkArchived(q.cfg.account, q.cfg.DataDir, name); err != nil {
			return err
		}
	}
	return nil
}
