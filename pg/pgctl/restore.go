package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// recoverySignal makes a server start in archive recovery. PostgreSQL removes it when recovery ends.
const recoverySignal = "recovery.signal"

// restore copies a base backup, chooses a timeline, runs recovery and verifies where it stopped.
func (f *bootstrapper) restore(ctx context.Context, backup pitr.Backup) error {
	if err := backup.Check(); err != nil {
		return err
	}
	if len(backup.Command) == 0 {
		return errors.New("no command to restore the backup: set Command")
	}
	resume, err := f.canResume(ctx, backup)
	if err != nil {
		return err
	}
	if resume {
		f.log.Info("resuming recovery of the restored backup")
		backup.Reportf("resuming recovery of the restored backup")
	} else if err := f.copyBackup(ctx, backup); err != nil {
		return err
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return err
	}
	if _, err := f.config.prepare(func(s *conf.State) { *s = conf.State{Revision: s.Revision} }); err != nil {
		return err
	}
	if err := f.recover(ctx, backup); err != nil {
		if errors.Is(err, pg.ErrCorrupt) || errors.Is(err, pg.ErrDiverged) || errors.Is(err, pg.ErrNotStarted) {
			// The next attempt starts with a fresh copy.
			err = errors.Join(err, f.data.unfinishedFile().Write(swap.Unfinished{Kind: swap.UnfinishedRestore}))
		}
		return err
	}
	if backup.Review != nil {
		if err := f.review(ctx, backup); err != nil {
			return err
		}
	}
	if err := f.data.recordSystemID(control.SystemID()); err != nil {
		return err
	}
	return f.data.unfinishedFile().Remove()
}

// canResume reports whether the data directory contains an unfinished recovery of this backup.
func (f *bootstrapper) canResume(ctx context.Context, backup pitr.Backup) (bool, error) {
	left, found, err := f.data.unfinished()
	if err != nil || !found {
		return false, err
	}
	if left.Kind != swap.UnfinishedRestore || left.From != backup.Source() {
		return false, nil
	}
	if err := f.requireIdle(ctx); err != nil {
		return false, err
	}
	return host.Exists(f.dataPath(recoverySignal))
}

// copyBackup runs the command that restores the base backup, and records that recovery can start.
func (f *bootstrapper) copyBackup(ctx context.Context, backup pitr.Backup) error {
	if err := f.beginInit(ctx, swap.UnfinishedRestore); err != nil {
		return err
	}
	argv := make([]string, len(backup.Command))
	for i, argument := range backup.Command {
		argv[i] = strings.ReplaceAll(argument, "{dir}", f.cfg.DataDir)
	}
	backup.Reportf("restoring the base backup with %s", filepath.Base(argv[0]))
	stop := f.reportPeriodically(ctx, backup, func() string { return fmt.Sprintf("restored %d MB", directorySize(f.cfg.DataDir)>>20) })
	_, err := f.programs.Execute(ctx, process.Tool{Argv: argv, Configured: backup.Command})
	stop()
	if err != nil {
		return diagnose.ToolFault(f.cfg.DataDir, "", err)
	}
	if err := f.cfg.checkVersion(f.cfg.DataDir); err != nil {
		return err
	}
	if err := f.checkTargetAfterBackup(backup); err != nil {
		return err
	}
	if err := f.files.DropForeignTLS(); err != nil {
		return err
	}
	if backup.WALDir != "" {
		if err := f.swap.MoveWAL(f.cfg.DataDir, backup.WALDir, backup.WALDir); err != nil {
			return err
		}
	}
	if err := f.cfg.account.RemoveDurably(f.cfg.signalFile()); err != nil {
		return err
	}
	if err := f.cfg.account.WriteFile(f.dataPath(recoverySignal), nil); err != nil {
		return err
	}
	// A command such as cp does not fsync, and recovery must not resume on files that a power loss truncated.
	if _, err := f.programs.Run(ctx, "", "initdb", "--sync-only", "-D", f.cfg.DataDir); err != nil {
		return diagnose.ToolFault(f.cfg.DataDir, "", err)
	}
	return f.data.unfinishedFile().Write(swap.Unfinished{Kind: swap.UnfinishedRestore, From: backup.Source()})
}

// checkTargetAfterBackup rejects a target that precedes the backup. PostgreSQL notices this only if
// a transaction committed while the backup ran; otherwise it returns data from after the target.
func (f *bootstrapper) checkTargetAfterBackup(backup pitr.Backup) error {
	base, err := datadir.ReadBackup(f.cfg.DataDir)
	if err != nil {
		return err
	}
	target, _ := backup.ParseTarget() // a value that only PostgreSQL can parse is zero
	timeTooEarly := !target.Time.IsZero() && target.Time.Before(base.Time)
	lsnTooEarly := target.LSN != 0 && target.LSN < base.Checkpoint.LSN
	if timeTooEarly || lsnTooEarly {
		return fmt.Errorf("recovery target %s %s is before the backup, which starts at %s (LSN %s); restore an earlier backup",
			backup.Target, backup.Value, base.Time.Format(pitr.TimeLayout), base.Checkpoint.LSN)
	}
	return nil
}

// recover recovers the restored backup to its target and leaves the server shut down.
func (f *bootstrapper) recover(ctx context.Context, backup pitr.Backup) error {
	base, err := datadir.ReadBackup(f.cfg.DataDir)
	if err != nil {
		return err
	}
	source, err := f.newRecoverySource(backup, base)
	if err != nil {
		return err
	}
	backup.Reportf("searching the archive for timelines")
	requested, _ := pg.ParseTimeline(backup.Timeline) // zero unless it is a number
	archive, err := wal.OpenArchive(base, requested, wal.Source{
		TimelineSearch: f.cfg.restoreLimits.lookahead,
		SegmentSearch:  f.cfg.restoreLimits.lookahead,
		Fetch:          func(name string) ([]byte, error) { return source.read(ctx, name) },
		Missing: func(names []string) ([]string, error) {
			defer f.reportPeriodically(ctx, backup, func() string { return fmt.Sprintf("searching the archive for %d files", len(names)) })()
			return source.missing(ctx, names)
		},
	})
	if err != nil {
		return err
	}
	timeline, err := chooseTimeline(archive, base, backup)
	if err != nil {
		return err
	}
	if err := f.occupyTimelines(archive, timeline); err != nil {
		return err
	}
	backup.Reportf("recovering along timeline %d", timeline)
	end, err := f.runRecovery(ctx, backup, timeline, source)
	if err != nil {
		return err
	}
	if end.newTimeline <= archive.Newest() {
		return f.archiveFault(fmt.Errorf("recovery started timeline %d, but the archive has timelines up to %d", end.newTimeline, archive.Newest()),
			"check that the restore command works reliably, and retry")
	}
	if backup.Target == "" {
		switch next, err := archive.ContinuesAfter(timeline, end.position.LSN); {
		case err != nil:
			return err
		case next != 0:
			return f.archiveFault(fmt.Errorf("recovery stopped at %s, but the archive continues at %s", end.position.LSN, next),
				"a segment is missing or damaged; repair the archive, or accept the loss by specifying an earlier target such as lsn "+cmp.Or(end.lastRecord, "of the last record"))
		}
	}
	f.log.Info("recovery finished", "timeline", uint32(end.position.Timeline), "lsn", end.position.LSN.String(), "reason", end.reason,
		"last_commit", cmp.Or(end.lastCommit, "none"), "new_timeline", uint32(end.newTimeline))
	backup.Reportf("recovery stopped at LSN %s on timeline %d (%s); last replayed commit: %s",
		end.position.LSN, end.position.Timeline, end.reason, cmp.Or(end.lastCommit, "none"))
	return nil
}

// occupyTimelines writes a history file for each ID from the target timeline to the newest one in the
// archive. PostgreSQL gives the new timeline the first ID above the target that has no history file,
// and that ID must be higher than every ID in use.
//
// A real history file is kept as it is, because it may not be archived yet, and the next primary
// archives what it finds in pg_wal.
func (f *bootstrapper) occupyTimelines(archive *wal.Archive, target pg.Timeline) error {
	for timeline := target + 1; timeline <= archive.Newest(); timeline++ {
		content := cmp.Or(archive.HistoryFile(timeline), wal.Placeholder(target))
		if err := f.cfg.account.WriteFile(f.dataPath("pg_wal", wal.HistoryName(timeline)), []byte(content)); err != nil {
			return err
		}
	}
	return nil
}

// chooseTimeline returns the value of recovery_target_timeline.
func chooseTimeline(archive *wal.Archive, base wal.Backup, backup pitr.Backup) (pg.Timeline, error) {
	reachable := archive.Reachable()
	if number, err := pg.ParseTimeline(backup.Timeline); err == nil {
		if !slices.Contains(reachable, number) {
			return 0, fmt.Errorf("could not recover to timeline %d: this backup leads only to timelines %d", number, reachable)
		}
		return number, nil
	}
	switch {
	case backup.Timeline == "current":
		return base.Checkpoint.Timeline, nil
	case backup.Timeline == "latest", !archive.Branched():
		return reachable[0], nil
	case backup.Target == "" && reachable[0] != archive.Latest():
		return 0, fmt.Errorf("the latest timeline is %d, which branched off before this backup; restore another backup, or specify timeline %d",
			archive.Latest(), reachable[0])
	case backup.Target == "":
		return reachable[0], nil
	case backup.Target == "immediate":
		return archive.Consistent(), nil
	}
	target, err := backup.ParseTarget()
	if err != nil {
		return 0, fmt.Errorf("could not choose among timelines %d: %w", reachable, err)
	}
	backup.Reportf("the archive has several branches; searching their WAL for the target")
	return archive.Locate(target)
}

// recoveryEnd describes where recovery stopped.
type recoveryEnd struct {
	position    pg.Position
	reason      string // from the history file
	lastCommit  string // the time of the last replayed transaction; empty if there was none
	lastRecord  string // the start of the last replayed record; empty if the server did not log it
	newTimeline pg.Timeline
}

var (
	redoDone   = regexp.MustCompile(`redo done at ([0-9A-F]+/[0-9A-F]+)`)
	lastCommit = regexp.MustCompile(`last completed transaction was at log time (.+)`)
)

// lastMatch returns the first group of the last match in a log.
func lastMatch(pattern *regexp.Regexp, log string) string {
	matches := pattern.FindAllStringSubmatch(log, -1)
	if len(matches) == 0 {
		return ""
	}
	return matches[len(matches)-1][1]
}

// runRecovery runs recovery on a server that only the controller can reach, creates the roles, and
// shuts the server down.
func (f *bootstrapper) runRecovery(ctx context.Context, backup pitr.Backup, timeline pg.Timeline, source *recoverySource) (end recoveryEnd, err error) {
	user, err := f.files.KeepUserFile()
	if err != nil {
		return end, err
	}
	relay, err := walarchive.StartRelay(ctx, f.cfg.account, f.cfg.StateDir, source.fetch)
	if err != nil {
		return end, err
	}
	defer relay.Close() //nolint:errcheck // the next relay replaces pipes that remain
	settings := f.files.RecoveryConf(f.settings.current(), user, backup.Settings(timeline, relay.Command()))
	if err := f.cfg.account.WriteFile(f.dataPath(conf.ManagedFile), []byte(settings)); err != nil {
		return end, err
	}
	server, err := f.server.spawnWith(ctx, process.NewChild(f.cfg.runner()), false, restoreOptions(backup, &f.cfg)...)
	if err != nil {
		return end, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
		}
	}()
	stopReports := f.reportPeriodically(ctx, backup, func() string { return "recovery has reached WAL file " + relay.LastRequest() })
	err = f.awaitRecovered(ctx, server, backup)
	stopReports()
	if err != nil {
		return end, cmp.Or(relay.Err(), err)
	}
	end.lastRecord = lastMatch(redoDone, f.server.messages(server))
	session, err := f.sessions.connect(ctx)
	if err != nil {
		return end, err
	}
	defer session.Close()
	row, err := session.Row(ctx, "SELECT to_char(pg_last_xact_replay_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US+00')")
	if err != nil {
		return end, fmt.Errorf("could not query the end of recovery: %w", err)
	}
	end.lastCommit = row[0]
	if backup.DisableSubscriptions {
		if err := disableSubscriptions(ctx, session, backup); err != nil {
			return end, err
		}
	}
	for _, statement := range append(f.role.roleStatements(), "CHECKPOINT") {
		if err := session.Exec(ctx, statement); err != nil {
			return end, fmt.Errorf("could not create the roles: %w", err)
		}
	}
	session.Close()
	if err := f.server.stop(ctx, pg.StopFast); err != nil {
		return end, err
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return end, err
	}
	if control.State != datadir.StateShutDown {
		return end, fmt.Errorf("the recovered server was not shut down cleanly: %s", control.StateName())
	}
	history, err := datadir.ReadHistory(f.dataPath("pg_wal"), control.Timeline)
	if err != nil || len(history) == 0 {
		return end, cmp.Or(err, fmt.Errorf("the history file of timeline %d is empty", control.Timeline))
	}
	last := history[len(history)-1]
	lineage := pg.Lineage{Timeline: control.Timeline, History: history}
	end.position = pg.Position{Timeline: lineage.Owner(last.At), LSN: last.At}
	end.reason = strings.Replace(last.Reason, "no recovery target specified", "end of the archive", 1)
	end.newTimeline = control.Timeline
	return end, nil
}

// awaitRecovered waits until the server has become a primary.
func (f *bootstrapper) awaitRecovered(ctx context.Context, server *postmaster, backup pitr.Backup) error {
	for {
		if err := f.launcher.checkReady(ctx, true); err == nil {
			return nil
		} else if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("recovery did not finish: %w (%w)", cause, err)
		}
		select {
		case <-server.gone:
			message := f.server.lastMessage(server)
			log := f.server.messages(server)
			if at := lastMatch(lastCommit, log); at != "" {
				message += "; the last commit that recovery found was at " + at
			}
			return cmp.Or(diagnose.MissingWAL(f.cfg.DataDir, backup.RestoreCommand, message), f.server.exitError(server))
		default:
		}
		if err := timectx.Sleep(ctx, f.clock, 4*f.cfg.timeouts.Poll); err != nil {
			return fmt.Errorf("recovery did not finish: %w", err)
		}
	}
}

const progressInterval = 10 * time.Second

// reportPeriodically reports the progress of a long step until the returned function is called.
func (f *bootstrapper) reportPeriodically(ctx context.Context, backup pitr.Backup, progress func() string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for backup.Progress != nil && timectx.Sleep(ctx, f.clock, progressInterval) == nil {
			backup.Progress(progress())
		}
	})
	return func() {
		cancel()
		reporter.Wait()
	}
}

// directorySize returns the size of the files in a directory that another process is filling.
func directorySize(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error { // the size is only an estimate
		if err != nil || strings.HasPrefix(entry.Name(), host.BesidePrefix) {
			return fs.SkipDir
		}
		if info, err := entry.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}

// endRecovery stops a server that a killed controller left in the middle of a restore. That server
// runs with settings that differ from those in its files.
func (f *bootstrapper) endRecovery() error {
	left, found, err := f.data.unfinished()
	if err != nil || !found {
		return err
	}
	if left.Kind != swap.UnfinishedRestore || f.server.running() == nil {
		return nil
	}
	f.log.Warn("stopping an interrupted recovery")
	return f.server.stop(f.lifetime, pg.StopImmediate)
}
