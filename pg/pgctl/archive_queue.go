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
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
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
	work     task.Task // runs check

	// The following fields are protected by mu.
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
	defer q.mu.Unlock()
	if !waiting {
		q.failure = ""
	}
	if waiting && now.Sub(q.checked) >= archiveCheckInterval {
		q.work.StartIfIdle(q.lifetime, func(ctx context.Context) {
			failure, err := q.check(ctx, timeline)
			if err != nil {
				q.log.Debug("could not resolve a failure of the archive command", "error", err.Error())
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			q.checked = q.clock.Now()
			q.failure = failure
		})
	}
	switch {
	case q.failure != "" && now.Sub(since) >= archiveFailureThreshold:
		return q.failure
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
	if isInherited(failed, timeline) {
		err = q.skipArchived(ctx, timeline, failed, others)
	} else {
		// A readable copy does not show that the command has done all of its work, so the file stays.
		if readable && errors.Is(q.compareArchived(ctx, failed, identical), errArchiveDiffers) {
			return fmt.Sprintf("the archive already has a file named %s with different content; "+
				"either a copy was interrupted, or another primary has used timeline %d", failed, timeline), nil
		}
		err = walarchive.ErrDeclined
	}
	switch {
	case errors.Is(err, errArchiveDiffers):
		return "the archive already has a file named " + failed + " with different content", err
	case errors.Is(err, errUnverifiable):
		return "the archive command fails for " + failed + ", which the former primary may have archived completely, partly or not at all; " +
			"configure a restore command, so that the archived copy can be verified", err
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
func (q *archiveQueue) skipArchived(ctx context.Context, timeline pg.Timeline, failed string, others []string) error {
	if err := q.requireArchived(ctx, timeline, failed); err != nil {
		return err
	}
	archived := []string{failed}
	for _, name := range others {
		if q.requireArchived(ctx, timeline, name) == nil { // PostgreSQL tries the remaining files itself
			archived = append(archived, name)
		}
	}
	q.log.Info("skipping WAL files that are already in the archive", "files", len(archived))
	return q.markArchived(archived...)
}

// errUnverifiable means that nothing shows whether the archive has a file.
var errUnverifiable = errors.New("the former primary has not reported the file as archived, and there is no restore command to verify it")

// requireArchived returns an error unless an inherited file is known to be archived. That the archive
// command refuses the file is no evidence, because it also refuses to replace an interrupted copy.
func (q *archiveQueue) requireArchived(ctx context.Context, timeline pg.Timeline, name string) error {
	if q.archiving.Load().RestoreCommand != "" {
		return q.compareArchived(ctx, name, walarchive.Serves)
	}
	reported, _, err := q.archiver.reportedFile().Read()
	if err != nil {
		return err
	}
	if reported.Timeline != timeline || !slices.Contains(reported.Names, name) {
		return errUnverifiable
	}
	return nil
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
