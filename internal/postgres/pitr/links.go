package pitr

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// DropForeignLinks removes the links of a restored backup that lead to files from before its restore
// began, and returns an error if there were any. A command such as cp copies only the link. Recovery
// would then change the backup itself, or another server's data, and a rollback would delete it.
func DropForeignLinks(user host.User, dir string, began time.Time) error {
	pattern := datadir.EscapeGlob(dir)
	// The patterns are valid.
	paths, _ := filepath.Glob(filepath.Join(pattern, "pg_tblspc", "*", "PG_"+datadir.RestoredMajor(dir)+"_*"))
	segments, _ := filepath.Glob(filepath.Join(pattern, "pg_wal", "[0-9A-F]*"))
	status, _ := filepath.Glob(filepath.Join(pattern, "pg_wal", "archive_status")) // A backup may have no WAL.
	var failures []error
	for _, path := range slices.Concat(paths, segments, status) {
		link := filepath.Dir(path)
		target, err := os.Readlink(link)
		if err != nil { // It is a directory of the copy, or was already removed.
			continue
		}
		if IsRestored(path, began) {
			continue
		}
		failures = append(failures, fmt.Errorf("the backup's link %s leads to existing files in %s; make the command that restores it copy those files and change the link", link, target))
		failures = append(failures, user.RemoveDurably(link))
	}
	return errors.Join(failures...)
}

// IsRestored reports whether a file or directory was written by the restore that began at the given time.
func IsRestored(path string, began time.Time) bool {
	const timestampError = time.Second // File systems round the time, or use a coarse clock.
	var stat unix.Stat_t
	// Unlike the modification time, the change time is not preserved by a copy.
	return unix.Stat(path, &stat) == nil && time.Unix(stat.Ctim.Unix()).After(began.Add(-timestampError))
}
