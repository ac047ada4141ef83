package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// FindDamage checks for corruption that would prevent any server from starting: a missing or
// corrupt control file, or a missing WAL file for the last checkpoint. It inspects the files
// directly, so it does not depend on the server's log messages or their language. It returns nil if
// it finds no corruption or cannot inspect the files.
func FindDamage(dataDir string) error {
	corrupt := func(err error) error {
		return &pg.FaultError{Kind: pg.ErrCorrupt, Path: dataDir, Err: err, Remedy: CloneRemedy}
	}
	control, err := ReadControl(dataDir)
	switch {
	case errors.Is(err, pg.ErrCorrupt):
		return err
	case errors.Is(err, fs.ErrNotExist):
		return corrupt(err)
	case err != nil:
		return nil //nolint:nilerr // an unreadable file does not prove corruption
	}
	if label, err := host.Exists(filepath.Join(dataDir, "backup_label")); err != nil || label {
		return nil //nolint:nilerr // a base backup may get its WAL by streaming
	}
	entries, err := os.ReadDir(filepath.Join(dataDir, "pg_wal"))
	if errors.Is(err, fs.ErrNotExist) {
		return corrupt(err)
	}
	if err != nil {
		return nil //nolint:nilerr // an unreadable directory does not prove corruption
	}
	// The segment size is unknown, so accept the file name for any possible size.
	wanted := make(map[string]bool)
	for size := uint64(wal.SmallestSegment); size <= wal.LargestSegment; size *= 2 {
		wanted[wal.Geometry{Segment: size}.FileName(0, control.checkpoint)[8:]] = true
	}
	for _, entry := range entries {
		if name := entry.Name(); len(name) >= 24 && wanted[name[8:24]] {
			return nil
		}
	}
	return corrupt(fmt.Errorf("no WAL file contains the last checkpoint at %s on timeline %d", control.checkpoint, control.Timeline))
}

// FindMissingWAL returns a pg.ErrCorrupt error if a standby cannot reach a consistent state with
// the WAL that it has. That is the case if the last checkpoint record is missing. If the isolated
// argument is true, it is also the case if the WAL ends before the minimum recovery point.
// PostgreSQL does not exit in these cases, but waits for the WAL forever. FindMissingWAL returns
// nil if the files do not prove either problem.
func FindMissingWAL(ctx context.Context, dataDir string, isolated bool) error {
	corrupt := func(format string, args ...any) error {
		return &pg.FaultError{Kind: pg.ErrCorrupt, Path: dataDir, Err: fmt.Errorf(format, args...), Remedy: CloneRemedy}
	}
	control, err := ReadControl(dataDir)
	if err != nil {
		return nil //nolint:nilerr // see FindDamage
	}
	directory := filepath.Join(dataDir, "pg_wal")
	entries, err := os.ReadDir(directory)
	if err != nil {
		return nil //nolint:nilerr // an unreadable directory does not prove corruption
	}
	switch label, err := host.Exists(filepath.Join(dataDir, "backup_label")); {
	case err != nil || label: // a base backup or a rewound copy gets its WAL by streaming
		return nil //nolint:nilerr // the check is inconclusive
	case !hasCheckpoint(directory, entries, control):
		return corrupt("the last checkpoint record, at %s, is missing or damaged", control.checkpoint)
	case !isolated || control.minRecovery == 0:
		return nil
	case !hasTimeline(entries, control.minRecoveryTimeline): // The WAL of an earlier timeline may well be longer.
		return corrupt("there is no WAL of timeline %d, which has the minimum recovery point", control.minRecoveryTimeline)
	}
	if end, err := CrashRecoveryEnd(ctx, dataDir); err == nil && end.LSN < control.minRecovery {
		return corrupt("WAL ends at %s, before the minimum recovery point %s", end.LSN, control.minRecovery)
	}
	return nil
}

// hasTimeline reports whether any WAL file belongs to the given timeline or a later one.
func hasTimeline(entries []os.DirEntry, timeline pg.Timeline) bool {
	return slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
		found, _, isSegment := SegmentEnd(entry.Name(), wal.SmallestSegment)
		return isSegment && found >= timeline
	})
}

// hasCheckpoint reports whether the WAL file of any timeline may contain the last checkpoint record.
// A file that cannot be read is assumed to contain it.
func hasCheckpoint(directory string, entries []os.DirEntry, control Control) bool {
	tried := map[pg.Timeline]bool{}
	for _, entry := range entries {
		timeline, _, ok := SegmentEnd(entry.Name(), wal.SmallestSegment)
		if !ok || tried[timeline] {
			continue
		}
		tried[timeline] = true
		if _, _, err := readCheckpoint(directory, timeline, control.checkpoint); err == nil || isIOError(err) {
			return true
		}
	}
	return false
}
