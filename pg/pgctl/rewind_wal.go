package pgctl

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// commonWAL is the WAL that a rewound server replays before it reaches the divergence point. The
// source has usually removed it, at its first checkpoint after the promotion.
//
// pg_rewind deletes the local files that the source lacks. Recent versions spare those from the last
// common checkpoint's record onward, but recovery starts at that checkpoint's redo point, which on a
// busy server is many files earlier.
type commonWAL struct {
	geometry   wal.Geometry
	redo, fork pg.LSN
}

// findCommonWAL returns the common WAL for the result of a dry run. It is zero if there is nothing to
// rewind.
func (r *rewinder) findCommonWAL(preview diagnose.DryRun) (commonWAL, error) {
	if preview.Checkpoint == "" || preview.Fork == "" {
		return commonWAL{}, nil
	}
	fork, errFork := pg.ParseLSN(preview.Fork)
	checkpoint, errCheckpoint := pg.ParseLSN(preview.Checkpoint)
	timeline, errTimeline := pg.ParseTimeline(preview.Timeline)
	if err := errors.Join(errFork, errCheckpoint, errTimeline); err != nil {
		return commonWAL{}, fmt.Errorf("could not parse the output of pg_rewind: %w", err)
	}
	geometry, redo, err := datadir.RecoveryStart(r.cfg.DataDir, checkpoint, timeline)
	if err != nil {
		return commonWAL{}, fmt.Errorf("could not read the last common checkpoint at %s on timeline %s: %w", checkpoint, timeline, err)
	}
	return commonWAL{geometry, redo, fork}, nil
}

// files returns the paths of the complete segments with common WAL in a data directory. It omits the
// segment with the divergence point, which also has WAL that must not be replayed.
func (c commonWAL) files(dataDir string) (paths []string, _ error) {
	directory := filepath.Join(dataDir, "pg_wal")
	entries, err := os.ReadDir(directory)
	if err != nil {
		return nil, fmt.Errorf("could not list the local WAL: %w", err)
	}
	for _, entry := range entries {
		_, end, isSegment := datadir.SegmentEnd(entry.Name(), c.geometry.Segment)
		if !isSegment || end <= c.redo || end > c.fork {
			continue
		}
		info, err := entry.Info()
		if err != nil {
			return nil, fmt.Errorf("could not list the local WAL: %w", err)
		}
		if uint64(info.Size()) == c.geometry.Segment { //nolint:gosec // a size is not negative
			paths = append(paths, filepath.Join(directory, entry.Name()))
		}
	}
	return paths, nil
}

// heldWAL has the files with common WAL open while pg_rewind runs, because pg_rewind would also delete
// a copy within the directory. A crash loses them, but an interrupted rewind is never resumed anyway.
type heldWAL struct {
	files       []*os.File
	segmentSize uint64
}

// hold opens the files with common WAL in a data directory. The caller must close the result.
func (c commonWAL) hold(dataDir string) (heldWAL, error) {
	paths, err := c.files(dataDir)
	if err != nil {
		return heldWAL{}, err
	}
	held := heldWAL{segmentSize: c.geometry.Segment}
	for _, path := range paths {
		file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW, 0) //nolint:gosec // the path is in a configured directory
		if err != nil {
			held.close()
			return heldWAL{}, fmt.Errorf("%w: could not open the WAL that recovery needs: %w", pg.ErrRewindImpossible, err)
		}
		held.files = append(held.files, file)
	}
	return held, nil
}

func (h heldWAL) close() {
	for _, file := range h.files {
		_ = file.Close() // It was opened read-only, and may be closed already.
	}
}

// restore writes back the files that pg_rewind has deleted.
func (h heldWAL) restore(user host.User) error {
	for _, file := range h.files {
		if err := h.restoreFile(user, file); err != nil {
			return fmt.Errorf("%w: could not restore %s after pg_rewind: %w", pg.ErrIncompleteCopy, file.Name(), err)
		}
	}
	return nil
}

func (h heldWAL) restoreFile(user host.User, file *os.File) error {
	if exists, err := host.Exists(file.Name()); err != nil || exists {
		return err
	}
	// The file is too short if the source removed it while pg_rewind was overwriting it.
	content := make([]byte, h.segmentSize)
	if _, err := io.ReadFull(file, content); err != nil {
		return err
	}
	// Closing the file first frees its space.
	return errors.Join(file.Close(), user.WriteFile(file.Name(), content))
}
