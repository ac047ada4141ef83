package pgctl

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
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// timelineKeeper ensures that PostgreSQL's default recovery finds the primary's timeline in the
// archive; see walarchive.Timelines. It works in the background on each primary, so that no promotion
// waits for the archive and each primary completes what its predecessor has left.
type timelineKeeper struct {
	*base
	archiver *archiver
	work     task.Task // runs keep; ends with the server

	// The following fields are protected by mu.
	started timelineTask
	problem error
}

// timelineTask identifies the circumstances for which the work was started.
type timelineTask struct {
	server   *postmaster
	timeline pg.Timeline
	archive  Archive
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

// observe starts the work for a primary, unless that has already happened.
func (k *timelineKeeper) observe(server *postmaster, timeline pg.Timeline) {
	if server == nil { // It has exited since the status query.
		return
	}
	task := timelineTask{server: server, timeline: timeline, archive: *k.archiving.Load()}
	k.mu.Lock()
	changed := k.started != task
	k.started = task
	k.mu.Unlock()
	if changed {
		k.work.Start(k.lifetime, func(ctx context.Context) { k.run(ctx, task) })
	}
}

func (k *timelineKeeper) run(ctx context.Context, task timelineTask) {
	k.setProblem(nil)
	if task.archive.Command == "" || k.keep(ctx, task) == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.started == task { // The work was canceled for a shutdown, which may yet be abandoned.
		k.started = timelineTask{}
	}
}

func (k *timelineKeeper) setProblem(problem error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.problem = problem
}

// warnings returns a warning if default recovery may not reach the primary's timeline.
func (k *timelineKeeper) warnings() []pg.Warning {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.problem == nil {
		return nil
	}
	return warn.ArchiveTimelines.Each(k.problem.Error())
}

// keep returns nil once it has done all that it can. It fails only if ctx is canceled or the server
// has exited.
func (k *timelineKeeper) keep(ctx context.Context, task timelineTask) error {
	if err := k.awaitOwnHistory(ctx, task); err != nil {
		return err
	}
	if task.archive.RestoreCommand == "" {
		return k.offer(ctx, task.timeline)
	}
	for {
		if err := k.repairUntilSound(ctx, task); err != nil {
			return err
		}
		if err := k.awaitLaterTimeline(ctx, task); err != nil {
			return err
		}
	}
}

// repairUntilSound repeats the repair, and reports its problem, until none remains.
func (k *timelineKeeper) repairUntilSound(ctx context.Context, task timelineTask) error {
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxTimelineRetry) {
		problem := k.repair(ctx, task.timeline)
		if problem == nil {
			k.setProblem(nil)
			return nil
		}
		if err := k.sleep(ctx, task, pause); err != nil {
			return err
		}
		if pause > firstTimelineRetry { // A single failure is not worth a warning.
			k.setProblem(problem)
		}
	}
}

// awaitLaterTimeline waits until the archive has the timeline after the primary's. A promoted copy can
// archive that timeline at any time. The operator must learn of it before the next promotion takes the
// same ID, because pgBackRest would then overwrite the history file.
func (k *timelineKeeper) awaitLaterTimeline(ctx context.Context, task timelineTask) error {
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxLaterTimelinePause) {
		if err := k.sleep(ctx, task, pause); err != nil {
			return err
		}
		if k.hasLaterTimeline(ctx, task.timeline) {
			return nil
		}
	}
}

// sleep pauses the work, and fails if the task's server has exited. Only a stop cancels the work, so it
// would otherwise outlive a primary that has crashed.
func (k *timelineKeeper) sleep(ctx context.Context, task timelineTask, pause time.Duration) error {
	if err := timectx.Sleep(ctx, k.clock, pause); err != nil {
		return err
	}
	if task.server.hasExited() {
		return pg.ErrNotRunning
	}
	return nil
}

// awaitOwnHistory waits until the server may archive, and has archived the history file of its timeline.
func (k *timelineKeeper) awaitOwnHistory(ctx context.Context, task timelineTask) error {
	for {
		permitted, _ := host.Exists(k.archiver.archivePermit()) // an error is retried
		waiting, err := datadir.IsWaiting(k.cfg.DataDir, wal.HistoryName(task.timeline))
		if permitted && !waiting && err == nil {
			return nil
		}
		if err := k.sleep(ctx, task, timelinePollInterval); err != nil {
			return err
		}
	}
}

// timelines returns the history files of a primary.
func (k *timelineKeeper) timelines(timeline pg.Timeline) (walarchive.Timelines, error) {
	lineage, err := datadir.ReadLineage(k.dataPath("pg_wal"), timeline)
	return walarchive.Timelines{
		Shell:   k.shell(),
		Command: k.archiver.archiveCommand(),
		Clock:   k.clock,
		Lineage: lineage,
	}, err
}

// skipped returns the timeline IDs whose history files PostgreSQL does not archive by itself. None are
// needed if archiving began after the promotion, because the archive then has no earlier backup.
func (k *timelineKeeper) skipped(timeline pg.Timeline) (walarchive.Timelines, []pg.Timeline, error) {
	timelines, err := k.timelines(timeline)
	if err != nil {
		return timelines, nil, err
	}
	archived, err := datadir.IsArchived(k.cfg.DataDir, wal.HistoryName(timeline))
	if err != nil || !archived {
		return timelines, nil, err
	}
	return timelines, timelines.Skipped(), nil
}

// repair fills the gaps below the primary's timeline, and returns any problem that remains.
func (k *timelineKeeper) repair(ctx context.Context, timeline pg.Timeline) error {
	timelines, skipped, err := k.skipped(timeline)
	if err != nil {
		return err
	}
	if len(skipped) > 0 {
		reader := k.newArchiveReader(k.archiving.Load().RestoreCommand, []string{wal.HistoryName(timeline)})
		if _, err := k.complete(ctx, timelines, reader); err != nil {
			return err
		}
	}
	if k.hasLaterTimeline(ctx, timeline) {
		return laterTimelineError(timeline)
	}
	return context.Cause(ctx)
}

// hasLaterTimeline reports whether the cluster's archive returns the history file of the next timeline.
// A failure needs no evidence, because the search is repeated.
func (k *timelineKeeper) hasLaterTimeline(ctx context.Context, timeline pg.Timeline) bool {
	_, err := k.peekArchive(ctx, wal.HistoryName(timeline+1))
	return err == nil && k.readsOwnArchive(ctx, timeline)
}

func (k *timelineKeeper) complete(ctx context.Context, timelines walarchive.Timelines, reader *walarchive.Reader) ([]pg.Timeline, error) {
	added, err := timelines.Complete(ctx, reader)
	if len(added) > 0 {
		k.log.Info("archived the missing timeline history files", "files", len(added))
	}
	if err != nil {
		return added, fmt.Errorf("could not ensure that the WAL archive has a history file for each timeline up to %d, "+
			"so recovery without pghad may stop early: %w", timelines.Lineage.Timeline, err)
	}
	return added, nil
}

// readsOwnArchive reports whether the restore command may be reading this cluster's archive. In a
// cluster that was created from a backup, it can still point at the archive of the original.
func (k *timelineKeeper) readsOwnArchive(ctx context.Context, timeline pg.Timeline) bool {
	return timeline == 1 || k.compareArchived(ctx, wal.HistoryName(timeline), identical) == nil
}

func laterTimelineError(timeline pg.Timeline) error {
	return fmt.Errorf("the WAL archive has timeline %d, but the primary is on timeline %d, so recovery would not follow the primary by default",
		timeline+1, timeline)
}

// offer archives the skipped history files without a restore command. It cannot see what the archive
// has, and some tools overwrite a history file, as pgBackRest does. It therefore offers only timelines
// that cannot have been archived, and warns about the first other one.
func (k *timelineKeeper) offer(ctx context.Context, timeline pg.Timeline) error {
	timelines, remaining, err := k.skipped(timeline)
	for err != nil {
		k.setProblem(fmt.Errorf("could not read the history of timeline %d: %w", timeline, err))
		if err := timectx.Sleep(ctx, k.clock, maxTimelineRetry); err != nil {
			return err
		}
		timelines, remaining, err = k.skipped(timeline)
	}
	k.setProblem(nil)
	mayBeArchived := func(t pg.Timeline) bool { return k.cfg.UnusedTimeline == nil || !k.cfg.UnusedTimeline(t) }
	if i := slices.IndexFunc(remaining, mayBeArchived); i >= 0 {
		k.setProblem(fmt.Errorf("the WAL archive may lack a history file for the skipped timeline %d, so recovery without pghad may stop early; "+
			"set a restore command, so that pghad can check and repair the archive", remaining[i]))
		remaining = remaining[:i] // A placeholder below a gap would be taken for the latest timeline.
	}
	for pause := firstTimelineRetry; ; pause = min(2*pause, maxTimelineOffer) {
		remaining = timelines.Offer(ctx, remaining)
		if len(remaining) == 0 {
			return nil
		}
		if err := timectx.Sleep(ctx, k.clock, pause); err != nil {
			return err
		}
	}
}
