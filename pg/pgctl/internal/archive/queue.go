package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file monitors the files that a primary has not archived yet.
//
// A new primary cannot know exactly which files its predecessor archived, so it queues some of them
// again. Many archive commands refuse to overwrite a file, even with identical content, and
// PostgreSQL would retry such a file forever. The monitor removes it from the queue once there is
// evidence that the archive has it.

const (
	// checkInterval is the interval between checks while a file is waiting.
	checkInterval = 3 * time.Second
	// failureThreshold is how long a file may wait before a failing command is reported.
	failureThreshold = 30 * time.Second
)

// ObserveQueue returns the value of pg.Status.ArchiveProblem for a primary. If a file is waiting, it also
// starts a check in the background, because pg_stat_archiver can block before PostgreSQL 15.
func (m *Monitor) ObserveQueue(timeline pg.Timeline) string {
	if !m.Enabled() {
		return ""
	}
	now := m.cfg.Clock.Now()
	since := m.listings.WaitingSince(m.cfg.DataDir)
	waiting := !since.IsZero() && now.Sub(since) >= checkInterval
	m.mu.Lock()
	defer m.mu.Unlock()
	if !waiting {
		m.failure = ""
	}
	if waiting && now.Sub(m.checked) >= checkInterval {
		m.queueWork.StartIfIdle(m.lifetime, func(ctx context.Context) {
			failure, err := m.CheckQueue(ctx, timeline)
			if err != nil {
				m.cfg.Logger.Debug("could not resolve a failure of the archive command", "error", err.Error())
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			m.checked = m.cfg.Clock.Now()
			m.failure = failure
		})
	}
	switch {
	case m.failure != "" && now.Sub(since) >= failureThreshold:
		return m.failure
	case waiting && now.Sub(since) >= delayThreshold: // a command that hangs or cannot run has no recorded failures
		return "WAL has been waiting for the archive command for more than " + delayThreshold.String()
	}
	return ""
}

// CheckQueue tries to unblock the queue if the archive command is failing. It returns a description of the
// failure if the queue remains blocked.
func (m *Monitor) CheckQueue(ctx context.Context, timeline pg.Timeline) (failure string, err error) {
	session, err := m.connect(ctx, "archive check")
	if err != nil {
		return "", err
	}
	defer session.Close()
	rows, err := session.Rows(ctx, "SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > pg_postmaster_start_time()")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	failed := rows[0][0]
	waiting, err := datadir.Waiting(m.cfg.DataDir)
	if err != nil || !slices.Contains(waiting, failed) {
		return "", err
	}
	others := slices.DeleteFunc(waiting, func(name string) bool { return name == failed || !isInherited(name, timeline) })
	readable := m.Settings().RestoreCommand != ""
	if isInherited(failed, timeline) {
		err = m.skipArchived(ctx, timeline, failed, others)
	} else {
		// A readable copy does not show that the command has done all of its work, so the file stays.
		if readable && errors.Is(m.compareArchived(ctx, failed, identical), errDiffers) {
			return fmt.Sprintf("the archive already has a file named %s with different content; "+
				"either a copy was interrupted, or another primary has used timeline %d", failed, timeline), nil
		}
		err = walarchive.ErrDeclined
	}
	switch {
	case errors.Is(err, errDiffers):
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
func (a *Archiver) skipArchived(ctx context.Context, timeline pg.Timeline, failed string, others []string) error {
	if err := a.requireArchived(ctx, timeline, failed); err != nil {
		return err
	}
	archived := []string{failed}
	for _, name := range others {
		if a.requireArchived(ctx, timeline, name) == nil { // PostgreSQL tries the remaining files itself
			archived = append(archived, name)
		}
	}
	a.cfg.Logger.Info("skipping WAL files that are already in the archive", "files", len(archived))
	return a.markArchived(archived...)
}

// errUnverifiable means that nothing shows whether the archive has a file.
var errUnverifiable = errors.New("the former primary has not reported the file as archived, and there is no restore command to verify it")

// requireArchived returns an error unless an inherited file is known to be archived. That the archive
// command refuses the file is no evidence, because it also refuses to replace an interrupted copy.
func (a *Archiver) requireArchived(ctx context.Context, timeline pg.Timeline, name string) error {
	if a.Settings().RestoreCommand != "" {
		return a.compareArchived(ctx, name, walarchive.Serves)
	}
	reported, _, err := a.reportedFile().Read()
	if err != nil {
		return err
	}
	if reported.Timeline != timeline || !slices.Contains(reported.Names, name) {
		return errUnverifiable
	}
	return nil
}

// archiveWith runs a command for a waiting file, and then removes the file from the queue.
func (a *Archiver) archiveWith(ctx context.Context, command, name string) error {
	ctx, cancel := timectx.With(ctx, a.cfg.Clock, process.FileCommandTimeout, "archive command for "+name)
	defer cancel()
	if err := a.Shell().Run(ctx, command, name, "pg_wal/"+name); err != nil {
		return fmt.Errorf("could not archive %s: %w", name, err)
	}
	return a.markArchived(name)
}

// markArchived removes files from the queue. It handles the first file last, because that is the one
// that holds PostgreSQL back from the others.
func (a *Archiver) markArchived(names ...string) error {
	for _, name := range slices.Backward(names) {
		if err := datadir.MarkArchived(a.cfg.User, a.cfg.DataDir, name); err != nil {
			return err
		}
	}
	return nil
}
