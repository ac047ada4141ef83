package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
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
	for size := uint64(smallestSegment); size <= largestSegment; size *= 2 {
		wanted[Geometry{Segment: size}.FileName(0, control.checkpoint)[8:]] = true
	}
	for _, entry := range entries {
		if name := entry.Name(); len(name) >= 24 && wanted[name[8:24]] {
			return nil
		}
	}
	return corrupt(fmt.Errorf("no WAL file contains the last checkpoint at %s on timeline %d", control.checkpoint, control.Timeline))
}
