// Package restore turns a base backup and a WAL archive into the data of a new primary.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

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

// Restore is one restore of a backup. The caller runs Copy, Recover and Review in that order. After an
// interruption, it can skip Copy if InRecovery returns true.
type Restore struct {
	Backup pitr.Backup
	Server Server
	// RoleStatements create the cluster's roles in the recovered data.
	RoleStatements []string

	Shell     walarchive.Shell // also names the data directory and its owner
	Programs  process.Programs
	Files     *conf.Files
	Swap      *swap.Directory
	StateDir  string
	SocketDir string
	Version   int // of the binaries, as server_version_num

	Limits Limits
	Poll   time.Duration // the interval between checks of the recovering server
	Clock  clock.Clock
	Logger *slog.Logger
}

// Limits lets tests shorten a restore. Zero values select the defaults.
type Limits struct {
	Lookahead          uint16 // the number of files that each search requests in advance
	Timeout, RetryTime time.Duration
}

// recoverySignal makes a server start in archive recovery. PostgreSQL removes it when recovery ends.
const recoverySignal = "recovery.signal"

// InRecovery reports whether the recovery of the data in a directory has not ended yet.
func InRecovery(dataDir string) (bool, error) {
	return host.Exists(filepath.Join(dataDir, recoverySignal))
}

func (r *Restore) dataPath(name ...string) string {
	return filepath.Join(r.Shell.DataDir, filepath.Join(name...))
}

// anyTimeline keeps pgBackRest 2.55 and later from refusing a backup that does not lead to the newest
// timeline in its repository, because Recover chooses the timeline. Unlike the equivalent option, the
// variable is ignored with the targets that have no timeline.
const anyTimeline = "PGBACKREST_TARGET_TIMELINE=current"

// Copy restores the base backup into the empty data directory, and prepares it for recovery.
func (r *Restore) Copy(ctx context.Context) error {
	argv := make([]string, len(r.Backup.Command))
	for i, argument := range r.Backup.Command {
		argv[i] = strings.ReplaceAll(argument, "{dir}", r.Shell.DataDir)
	}
	r.Backup.Reportf("restoring the base backup with %s", filepath.Base(argv[0]))
	stop := r.reportPeriodically(ctx, func() string { return fmt.Sprintf("restored %d MB", directorySize(r.Shell.DataDir)>>20) })
	began := time.Now() // to compare with the times of files
	_, err := r.Programs.Execute(ctx, process.Tool{Argv: argv, Configured: r.Backup.Command, Env: []string{anyTimeline}})
	stop()
	// This comes before every other error, because the caller then deletes the copy with its tablespaces.
	linkErr := pitr.DropForeignLinks(r.Shell.User, r.Shell.DataDir, began)
	if err != nil { // The command may have failed before it could change a link.
		return errors.Join(diagnose.ToolFault(r.Shell.DataDir, "", err), linkErr)
	}
	if linkErr != nil {
		return linkErr
	}
	if err := datadir.CheckVersion(r.Shell.DataDir, r.Programs.BinDir, r.Version); err != nil {
		return err
	}
	if err := r.checkTargetAfterBackup(); err != nil {
		return err
	}
	if err := r.Files.DropForeignTLS(); err != nil {
		return err
	}
	if r.Backup.WALDir != "" {
		if err := r.Swap.MoveWAL(r.Shell.DataDir, r.Backup.WALDir, r.Backup.WALDir); err != nil {
			return err
		}
	}
	if err := r.Shell.User.RemoveDurably(r.dataPath(datadir.SignalFile)); err != nil {
		return err
	}
	if err := r.Shell.User.WriteFile(r.dataPath(recoverySignal), nil); err != nil {
		return err
	}
	// A command such as cp does not fsync, and recovery must not resume on files that a power loss truncated.
	_, err = r.Programs.Run(ctx, "", "initdb", "--sync-only", "-D", r.Shell.DataDir)
	return diagnose.ToolFault(r.Shell.DataDir, "", err)
}

// checkTargetAfterBackup rejects a target that precedes the backup. PostgreSQL notices this only if
// a transaction committed while the backup ran; otherwise it returns data from after the target.
func (r *Restore) checkTargetAfterBackup() error {
	base, err := datadir.ReadBackup(r.Shell.DataDir)
	if err != nil {
		return err
	}
	target, _ := r.Backup.ParseTarget() // a value that only PostgreSQL can parse is zero
	timeTooEarly := !target.Time.IsZero() && target.Time.Before(base.Time)
	lsnTooEarly := target.LSN != 0 && target.LSN < base.Checkpoint.LSN
	if timeTooEarly || lsnTooEarly {
		return fmt.Errorf("recovery target %s %s is before the backup, which starts at %s (LSN %s); restore an earlier backup",
			r.Backup.Target, r.Backup.Value, base.Time.Format(pitr.TimeLayout), base.Checkpoint.LSN)
	}
	return nil
}

// Recover chooses a timeline, recovers the copy to its target, and verifies where recovery stopped. It
// leaves the server shut down. The state is the one from which Files were last written.
func (r *Restore) Recover(ctx context.Context, state conf.State) error {
	base, err := datadir.ReadBackup(r.Shell.DataDir)
	if err != nil {
		return err
	}
	source, err := r.newSource(base)
	if err != nil {
		return err
	}
	r.Backup.Reportf("searching the archive for timelines")
	requested, _ := pg.ParseTimeline(r.Backup.Timeline) // zero unless it is a number
	archive, err := wal.OpenArchive(base, requested, wal.Source{
		TimelineSearch: r.Limits.Lookahead,
		SegmentSearch:  r.Limits.Lookahead,
		Fetch:          func(name string) ([]byte, error) { return source.read(ctx, name) },
		Missing: func(names []string) ([]string, error) {
			defer r.reportPeriodically(ctx, func() string { return fmt.Sprintf("searching the archive for %d files", len(names)) })()
			return source.missing(ctx, names)
		},
	})
	if err != nil {
		return err
	}
	timeline, err := chooseTimeline(archive, base, r.Backup)
	if err != nil {
		return err
	}
	if err := r.occupyTimelines(archive, timeline); err != nil {
		return err
	}
	r.Backup.Reportf("recovering along timeline %d", timeline)
	end, err := r.runRecovery(ctx, state, base.Checkpoint.Timeline, timeline, source)
	if err != nil {
		return err
	}
	if end.newTimeline <= archive.Newest() {
		return r.Shell.Fault(fmt.Errorf("recovery started timeline %d, but the archive has timelines up to %d", end.newTimeline, archive.Newest()),
			"check that the restore command works reliably, and retry")
	}
	if r.Backup.Target == "" {
		switch next, err := r.findGap(archive, timeline, end.position.LSN); {
		case err != nil:
			return err
		case next != 0:
			return r.Shell.Fault(fmt.Errorf("recovery stopped at %s, but the archive continues at %s", end.position.LSN, next),
				"a segment is missing or damaged; repair the archive, or accept the loss by specifying an earlier target such as lsn "+cmp.Or(end.lastRecord, "of the last record"))
		}
	}
	r.Logger.Info("recovery finished", "timeline", uint32(end.position.Timeline), "lsn", end.position.LSN.String(), "reason", end.reason,
		"last_commit", cmp.Or(end.lastCommit, "none"), "new_timeline", uint32(end.newTimeline))
	r.Backup.Reportf("recovery stopped at LSN %s on timeline %d (%s); last replayed commit: %s",
		end.position.LSN, end.position.Timeline, end.reason, cmp.Or(end.lastCommit, "none"))
	if r.Backup.Recovered != nil {
		lastCommit, _ := time.Parse("2006-01-02 15:04:05Z07", end.lastCommit) // zero if there was none
		r.Backup.Recovered(lastCommit)
	}
	return nil
}

// findGap returns the position at which the archive continues after the end of recovery, or zero.
func (r *Restore) findGap(archive *wal.Archive, timeline pg.Timeline, end pg.LSN) (pg.LSN, error) {
	next, err := archive.ContinuesAfter(timeline, end)
	if err != nil || next == 0 || !r.Backup.Growing {
		return next, err
	}
	// The very next record is readable only if it was archived after recovery had requested it.
	if grown, err := archive.HasRecordAt(timeline, end); err != nil || grown {
		return 0, err
	}
	return next, nil
}

// occupyTimelines writes a history file for each ID from the target timeline to the newest one in the
// archive. PostgreSQL gives the new timeline the first ID above the target that has no history file,
// and that ID must be higher than every ID in use.
//
// A real history file is kept as it is, because it may not be archived yet, and the next primary
// archives what it finds in pg_wal.
func (r *Restore) occupyTimelines(archive *wal.Archive, target pg.Timeline) error {
	for timeline := target + 1; timeline <= archive.Newest(); timeline++ {
		content := cmp.Or(archive.HistoryFile(timeline), wal.Placeholder(target))
		if err := r.Shell.User.WriteFile(r.dataPath("pg_wal", wal.HistoryName(timeline)), []byte(content)); err != nil {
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

const progressInterval = 10 * time.Second

// reportPeriodically reports the progress of a long step until the returned function is called.
func (r *Restore) reportPeriodically(ctx context.Context, progress func() string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for r.Backup.Progress != nil && timectx.Sleep(ctx, r.Clock, progressInterval) == nil {
			r.Backup.Progress(progress())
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
