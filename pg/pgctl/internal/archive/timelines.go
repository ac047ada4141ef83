package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file ensures that PostgreSQL's default recovery finds the primary's timeline in the archive;
// see walarchive.Timelines. The work runs in the background on each primary, so that no promotion
// waits for the archive and each primary completes what its predecessor has left.

// timelineJob identifies the circumstances for which the work was started.
type timelineJob struct {
	exited   <-chan struct{} // identifies the postmaster, and is closed when it exits
	timeline pg.Timeline
	settings Settings
}

const (
	// timelinePollInterval is the interval between checks of the local archive status.
	timelinePollInterval = 250 * time.Millisecond
	// The pause after a failure doubles from firstTimelineRetry up to one of the two limits. The
	// longer limit applies without a restore command, when a refused file probably exists already.
	firstTimelineRetry, maxTimelineRetry, maxTimelineOffer = 2 * time.Second, 30 * time.Second, time.Hour
	// maxLaterTimelinePause limits the pause between the searches for a later timeline.
	maxLaterTimelinePause = 5 * time.Minute
)

// ObserveTimeline starts the work for a primary, unless that has already happened. Each postmaster has
// its own exited channel.
func (m *Monitor) ObserveTimeline(exited <-chan struct{}, timeline pg.Timeline) {
	job := timelineJob{exited: exited, timeline: timeline, settings: m.Settings()}
	m.mu.Lock()
	changed := m.started != job
	m.started = job
	m.mu.Unlock()
	if changed {
		m.timelineWork.Start(m.lifetime, func(ctx context.Context) { m.run(ctx, job) })
	}
}

func (m *Monitor) run(ctx context.Context, job timelineJob) {
	m.setProblem(nil)
	if job.settings.Command == "" || m.keep(ctx, job) == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.started == job { // The work was canceled for a shutdown, which may yet be abandoned.
		m.started = timelineJob{}
	}
}

func (m *Monitor) setProblem(problem error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.problem = problem
}

// keep returns nil once it has done all that it can. It fails only if ctx is canceled or the server
// has exited.
func (m *Monitor) keep(ctx context.Context, job timelineJob) error {
	if err := m.awaitOwnHistory(ctx, job); err != nil {
		return err
	}
	if job.settings.RestoreCommand == "" {
		return m.offer(ctx, job.timeline)
	}
	for {
		if err := m.repairUntilSound(ctx, job); err != nil {
			return err
		}
		if err := m.awaitLaterTimeline(ctx, job); err != nil {
			return err
		}
	}
}

// repairUntilSound repeats the repair, and reports its problem, until none remains.
func (m *Monitor) repairUntilSound(ctx context.Context, job timelineJob) error {
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxTimelineRetry) {
		problem := m.repair(ctx, job.timeline)
		if problem == nil {
			m.setProblem(nil)
			return nil
		}
		if err := m.sleep(ctx, job, pause); err != nil {
			return err
		}
		if pause > firstTimelineRetry { // A single failure is not worth a warning.
			m.setProblem(problem)
		}
	}
}

// awaitLaterTimeline waits until the archive has the timeline after the primary's. A promoted copy can
// archive that timeline at any time. The operator must learn of it before the next promotion takes the
// same ID, because pgBackRest would then overwrite the history file.
func (m *Monitor) awaitLaterTimeline(ctx context.Context, job timelineJob) error {
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxLaterTimelinePause) {
		if err := m.sleep(ctx, job, pause); err != nil {
			return err
		}
		if m.hasLaterTimeline(ctx, job.timeline) {
			return nil
		}
	}
}

// sleep pauses the work, and fails if the job's server has exited. Only a stop cancels the work, so it
// would otherwise outlive a primary that has crashed.
func (m *Monitor) sleep(ctx context.Context, job timelineJob, pause time.Duration) error {
	if err := timectx.Sleep(ctx, m.cfg.Clock, pause); err != nil {
		return err
	}
	select {
	case <-job.exited:
		return pg.ErrNotRunning
	default:
		return nil
	}
}

// awaitOwnHistory waits until the server may archive, and has archived the history file of its timeline.
func (m *Monitor) awaitOwnHistory(ctx context.Context, job timelineJob) error {
	for {
		permitted, _ := host.Exists(m.permitPath()) // an error is retried
		waiting, err := datadir.IsWaiting(m.cfg.DataDir, wal.HistoryName(job.timeline))
		if permitted && !waiting && err == nil {
			return nil
		}
		if err := m.sleep(ctx, job, timelinePollInterval); err != nil {
			return err
		}
	}
}

// timelines returns the history files of a primary.
func (a *Archiver) timelines(timeline pg.Timeline) (walarchive.Timelines, error) {
	lineage, err := datadir.ReadLineage(a.walPath(), timeline)
	return walarchive.Timelines{
		Shell:   a.Shell(),
		Command: a.ServerCommand(),
		Clock:   a.cfg.Clock,
		Lineage: lineage,
	}, err
}

// skipped returns the timeline IDs whose history files PostgreSQL does not archive by itself. None are
// needed if archiving began after the promotion, because the archive then has no earlier backup.
func (a *Archiver) skipped(timeline pg.Timeline) (walarchive.Timelines, []pg.Timeline, error) {
	timelines, err := a.timelines(timeline)
	if err != nil {
		return timelines, nil, err
	}
	archived, err := datadir.IsArchived(a.cfg.DataDir, wal.HistoryName(timeline))
	if err != nil || !archived {
		return timelines, nil, err
	}
	return timelines, timelines.Skipped(), nil
}

// repair fills the gaps below the primary's timeline, and returns any problem that remains.
func (a *Archiver) repair(ctx context.Context, timeline pg.Timeline) error {
	timelines, skipped, err := a.skipped(timeline)
	if err != nil {
		return err
	}
	if len(skipped) > 0 {
		reader := a.newReader([]string{wal.HistoryName(timeline)}, 0)
		if _, err := a.complete(ctx, timelines, reader); err != nil {
			return err
		}
	}
	if a.hasLaterTimeline(ctx, timeline) {
		return laterTimelineError(timeline)
	}
	return context.Cause(ctx)
}

// hasLaterTimeline reports whether the cluster's archive returns the history file of the next timeline.
// A failure needs no evidence, because the search is repeated.
func (a *Archiver) hasLaterTimeline(ctx context.Context, timeline pg.Timeline) bool {
	_, err := a.peek(ctx, wal.HistoryName(timeline+1))
	return err == nil && a.readsOwnArchive(ctx, timeline)
}

func (a *Archiver) complete(ctx context.Context, timelines walarchive.Timelines, reader *walarchive.Reader) ([]pg.Timeline, error) {
	added, err := timelines.Complete(ctx, reader)
	if len(added) > 0 {
		a.cfg.Logger.Info("archived the missing timeline history files", "files", len(added))
	}
	if err != nil {
		return added, fmt.Errorf("could not ensure that the WAL archive has a history file for each timeline up to %d, "+
			"so recovery without pghad may stop early: %w", timelines.Lineage.Timeline, err)
	}
	return added, nil
}

// readsOwnArchive reports whether the restore command may be reading this cluster's archive. In a
// cluster that was created from a backup, it can still point at the archive of the original.
func (a *Archiver) readsOwnArchive(ctx context.Context, timeline pg.Timeline) bool {
	return timeline == 1 || a.compareArchived(ctx, wal.HistoryName(timeline), identical) == nil
}

func laterTimelineError(timeline pg.Timeline) error {
	return fmt.Errorf("the WAL archive has timeline %d, but the primary is on timeline %d, so recovery would not follow the primary by default",
		timeline+1, timeline)
}

// offer archives the skipped history files without a restore command. It cannot see what the archive
// has, and some tools overwrite a history file, as pgBackRest does. It therefore offers only timelines
// that cannot have been archived, and warns about the first other one.
func (m *Monitor) offer(ctx context.Context, timeline pg.Timeline) error {
	timelines, remaining, err := m.skipped(timeline)
	for err != nil {
		m.setProblem(fmt.Errorf("could not read the history of timeline %d: %w", timeline, err))
		if err := timectx.Sleep(ctx, m.cfg.Clock, maxTimelineRetry); err != nil {
			return err
		}
		timelines, remaining, err = m.skipped(timeline)
	}
	m.setProblem(nil)
	mayBeArchived := func(t pg.Timeline) bool { return m.cfg.UnusedTimeline == nil || !m.cfg.UnusedTimeline(t) }
	if i := slices.IndexFunc(remaining, mayBeArchived); i >= 0 {
		m.setProblem(fmt.Errorf("the WAL archive may lack a history file for the skipped timeline %d, so recovery without pghad may stop early; "+
			"set a restore command, so that pghad can check and repair the archive", remaining[i]))
		remaining = remaining[:i] // A placeholder below a gap would be taken for the latest timeline.
	}
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxTimelineOffer) {
		remaining = timelines.Offer(ctx, remaining)
		if len(remaining) == 0 {
			return nil
		}
		if err := timectx.Sleep(ctx, m.cfg.Clock, pause); err != nil {
			return err
		}
	}
}
