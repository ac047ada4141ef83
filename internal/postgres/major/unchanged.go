package major

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/timectx"
)

// A replica may use its own copy of a linked file only if the primary's copy has not changed since the
// shutdown, because the WAL of such a change never reaches the replica. The proof needs one stat call
// for each file, like the links themselves.

// fileID identifies a file across its hard links.
type fileID struct{ device, inode uint64 }

func idOf(info fs.FileInfo) fileID {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return fileID{uint64(stat.Dev), stat.Ino} //nolint:unconvert // the type depends on the platform
	}
	return fileID{}
}

// relationFile is a file that a replica could reuse.
type relationFile struct {
	name     string // relative to the data directory
	size     int64
	modified time.Time
}

func (f relationFile) equal(other relationFile) bool {
	return f.name == other.name &&
		f.size == other.size &&
		f.modified.Equal(other.modified)
}

// walkData visits the entries of a data directory, each directory before its content. It follows the
// links to the WAL and the tablespaces, and omits the files of other versions and of pghad.
func walkData(dataDir string, visit func(name string, info fs.FileInfo) error) error {
	version, err := datadir.Major(dataDir)
	if err != nil {
		return err
	}
	for dirs := []string{"."}; len(dirs) > 0; dirs = dirs[1:] {
		entries, err := os.ReadDir(filepath.Join(dataDir, dirs[0]))
		if err != nil {
			return err
		}
		for _, entry := range entries {
			name := filepath.Join(dirs[0], entry.Name())
			stat := os.Lstat
			if swap.IsReserved(entry.Name()) || filepath.Dir(dirs[0]) == "pg_tblspc" && !strings.HasPrefix(entry.Name(), "PG_"+version+"_") {
				continue
			}
			if serverPath.MatchString(name) && name != "pg_log" {
				stat = os.Stat
			}
			info, err := stat(filepath.Join(dataDir, name))
			if err == nil {
				err = visit(name, info)
			}
			if err != nil {
				return err
			}
			if info.IsDir() && name != "pg_replslot" { // Slots belong to the primary.
				dirs = append(dirs, name)
			}
		}
	}
	return nil
}

// relationFiles returns the files of the user's relations and large objects. PostgreSQL 19 also links
// a catalog in which pg_dump sets hint bits, so replicas get that from the primary.
func relationFiles(dataDir string) (map[fileID]relationFile, error) {
	const firstUserObject, largeObjects, largeObjectIndex = 16384, 2613, 2683
	found := map[fileID]relationFile{}
	err := walkData(dataDir, func(name string, info fs.FileInfo) error {
		if relation := relationPath.FindStringSubmatch(name); relation != nil {
			number, _ := strconv.ParseUint(filepath.Base(relation[1]), 10, 64) // 0 for a temporary table
			if number >= firstUserObject || number == largeObjects || number == largeObjectIndex {
				found[idOf(info)] = relationFile{name, info.Size(), info.ModTime()}
			}
		}
		return nil
	})
	return found, err
}

// recordFiles records the state of the stopped server's files. Timestamps can be coarse, so it then waits
// until a write would get a later one than the shutdown did.
func (u *Upgrade) recordFiles(ctx context.Context) (err error) {
	if u.files, err = relationFiles(u.cfg.DataDir); err != nil {
		return err
	}
	var wait time.Duration
	for _, file := range u.files {
		resolution := 20 * time.Millisecond
		if file.modified.Nanosecond() == 0 {
			resolution = 2 * time.Second
		}
		wait = max(wait, min(resolution, time.Until(file.modified.Add(resolution))))
	}
	return timectx.Pause(ctx, wait)
}

// ErrOldDataDamaged indicates that a file which both versions share was modified after the old version
// had last stopped. The old data must not be started again.
var ErrOldDataDamaged = errors.New("the old data shares that file")

// CheckUnchanged returns an error unless every file that Run has linked is as it was at the shutdown.
// Only then may the caller use Seed.
func (u *Upgrade) CheckUnchanged() error {
	if u.cfg.Copy {
		return nil
	}
	linked, errLinked := relationFiles(u.cfg.NewDir)
	old, errOld := relationFiles(u.cfg.DataDir)
	stopped, err := os.Stat(datadir.ControlPath(u.cfg.DataDir) + ".old")
	if err := errors.Join(errLinked, errOld, err); err != nil {
		return fmt.Errorf("could not verify that the data files are unchanged: %w", err)
	}
	for id, now := range old {
		_, shared := linked[id]
		if !shared || now.equal(u.files[id]) {
			continue
		}
		err = fmt.Errorf("%s was modified during pg_upgrade, so the replicas cannot reuse their files", now.name)
		if now.modified.After(stopped.ModTime()) {
			return fmt.Errorf("%w, and %w", err, ErrOldDataDamaged)
		}
	}
	return err
}
