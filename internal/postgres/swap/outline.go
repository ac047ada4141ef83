package swap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// An outline is a copy of the data without the content of the relation files. Each of them is a
// hole of the original size. pg_rewind never reads a relation file of its target, so it writes the
// same blocks to an outline as it would to the data, which stays untouched. Finish then merges the
// two. Unlike a saved copy of what pg_rewind is expected to overwrite, this does not depend on how
// the source changes in the meantime.

// relationFile matches the path of a segment of a relation's main fork. pg_rewind copies every
// other file in full.
var relationFile = regexp.MustCompile(`^(global|base/\d+|pg_tblspc/\d+/[^/]+/\d+)/\d+(\.\d+)?$`)

// outlineMarker is a file whose presence makes every supported version of PostgreSQL refuse to
// start. It protects an outline from programs that do not read the journal.
const outlineMarker = "recovery.conf"

// Written lists the byte ranges that pg_rewind has written to the relation files of an outline, by
// path. A file system's own list of holes would not do, because some report written zeros as holes.
type Written map[string][][2]int64

// Add records a write to a file of any kind.
func (w Written) Add(path string, offset, size int64) {
	switch ranges := w[path]; {
	case len(ranges) > 0 && ranges[len(ranges)-1][1] == offset:
		ranges[len(ranges)-1][1] += size
	case len(ranges) > 0 || relationFile.MatchString(path):
		w[path] = append(ranges, [2]int64{offset, offset + size})
	}
}

func (d *Directory) writtenFile() host.StateFile[Written] {
	file := host.NewStateFile[Written](d.User, d.statePath("rewound.json"))
	file.Remedy = "the rewind cannot be completed without it; remove the data directory and " + d.JournalFile().Path + ", and the node will be re-cloned"
	return file
}

// Outline fills the new directories with an outline of the data. The server must be stopped. The
// walSizes argument names the WAL files that pg_rewind will read, with their used sizes.
func (d *Directory) Outline(ctx context.Context, sites []Site, walSizes map[string]int64) error {
	defer d.User.Effects.Begin("outline")()
	links := map[string]string{}
	for _, s := range sites[1:] {
		links[s.Link] = s.NewDir()
	}
	for _, s := range sites {
		err := d.duplicateTree(s.NewDir(), s.Dir, links, func(to, from string, mode fs.FileMode) error {
			if err := context.Cause(ctx); err != nil {
				return err
			}
			return outlineFile(to, from, s.nameOf(from), mode, walSizes)
		})
		if err != nil {
			return fmt.Errorf("could not create an outline of %s: %w", s.Dir, host.FileFault(s.NewDir(), err))
		}
		links = nil // only the data directory has them
	}
	return nil
}

// nameOf returns the name that PostgreSQL uses for a path within the site.
func (s Site) nameOf(path string) string {
	return filepath.Join(".", s.Link, strings.TrimPrefix(path, s.Dir))
}

// outlineFile creates one file of an outline. A file that pg_rewind replaces or removes is empty.
func outlineFile(to, from, name string, mode fs.FileMode, walSizes map[string]int64) error {
	base := filepath.Base(name)
	if used, needed := walSizes[base]; needed && filepath.Dir(name) == "pg_wal" {
		return host.CopyPrefix(to, from, mode, used)
	}
	if name == "global/pg_control" || base == "PG_VERSION" || strings.HasSuffix(base, ".history") {
		return host.CopyPrefix(to, from, mode, -1)
	}
	if err := os.WriteFile(to, nil, mode); err != nil || !relationFile.MatchString(name) {
		return err
	}
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	return os.Truncate(to, info.Size())
}

// SealOutline saves what Finish needs to merge a rewound outline, and marks the journal.
func (d *Directory) SealOutline(journal *Journal, written Written) error {
	const note = "# pghad has not finished rewinding this directory. Do not remove this file; start pghad instead.\n"
	if err := d.User.WriteFile(filepath.Join(journal.Sites[0].NewDir(), outlineMarker), []byte(note)); err != nil {
		return err
	}
	journal.Outline = true
	return d.writtenFile().Write(written)
}

// MustBeWhole returns an error if the data directory holds an outline.
func (d *Directory) MustBeWhole() error {
	journal, _, err := d.ReadJournal()
	if err == nil && journal.Outline {
		err = fmt.Errorf("the rewound data has not been merged with the retained data; call TakeBack or GiveUp first: %w", pg.ErrIncompleteCopy)
	}
	return err
}

// mergeOutline turns the outline that has replaced the data, if any, into complete data. It consumes
// the old relation files. After an interruption it continues with those that are left.
func (d *Directory) mergeOutline() error {
	journal, _, err := d.ReadJournal()
	if err != nil || !journal.Outline {
		return err
	}
	written, found, err := d.writtenFile().Read()
	if err == nil && !found {
		err = fmt.Errorf("%s is missing: %s", d.writtenFile().Path, d.writtenFile().Remedy)
	}
	if err != nil {
		return err
	}
	for _, s := range journal.Sites {
		if err := d.mergeSite(s, written); err != nil {
			return fmt.Errorf("could not merge the rewound data in %s: %w", s.Dir, host.FileFault(s.Dir, err))
		}
	}
	if err := d.User.RemoveDurably(d.dataPath(outlineMarker)); err != nil {
		return err
	}
	journal.Outline = false // a server may now create files with the names of the remaining old ones
	return d.JournalFile().Write(journal)
}

func (d *Directory) mergeSite(s Site, written Written) error {
	// The walk fails if the old data is missing, for example because its volume is not mounted.
	err := filepath.WalkDir(s.OldDir(), func(old string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		patch := s.Dir + strings.TrimPrefix(old, s.OldDir())
		name := s.nameOf(patch)
		if !relationFile.MatchString(name) {
			return nil
		}
		info, err := os.Stat(patch)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // pg_rewind has removed the file
		}
		if err != nil {
			return err
		}
		if before, err := entry.Info(); err != nil || before.Size() != info.Size() || len(written[name]) > 0 {
			merge := func() error { return applyPatch(old, patch, info.Size(), written[name]) }
			if err := d.User.Effects.Run("merge "+name, merge); err != nil {
				return err
			}
		}
		return os.Rename(old, patch) //nolint:gosec // no other process uses either directory
	})
	if err != nil {
		return err
	}
	return syncDirs(s.Dir)
}

// applyPatch durably gives a file the size of a patch, and the patch's content in the given ranges.
func applyPatch(path, patch string, size int64, ranges [][2]int64) error {
	from, err := os.Open(patch) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	defer from.Close()                           //nolint:errcheck // opened read-only
	to, err := os.OpenFile(path, os.O_WRONLY, 0) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	buffer := make([]byte, 256<<10)
	for _, span := range ranges {
		section := io.NewSectionReader(from, span[0], span[1]-span[0])
		if _, err := io.CopyBuffer(io.NewOffsetWriter(to, span[0]), section, buffer); err != nil {
			return errors.Join(err, to.Close())
		}
	}
	if err := to.Truncate(size); err != nil {
		return errors.Join(err, to.Close())
	}
	return errors.Join(to.Sync(), to.Close())
}

// duplicateTree copies a directory with the given function, and preserves owners and permissions.
// The links argument maps the relative paths of symlinks to new targets.
func (d *Directory) duplicateTree(toDir, fromDir string, links map[string]string, copyFile func(to, from string, mode fs.FileMode) error) error {
	return filepath.WalkDir(fromDir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(fromDir, path)
		if err != nil {
			return err
		}
		if IsReserved(name) && entry.IsDir() {
			return fs.SkipDir
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		to := filepath.Join(toDir, name)
		switch {
		case links[name] != "":
			err = os.Symlink(links[name], to)
		case info.IsDir():
			return d.User.MakeDir(to, info.Mode().Perm())
		case info.Mode()&fs.ModeSymlink != 0:
			var target string
			if target, err = os.Readlink(path); err == nil {
				err = os.Symlink(target, to) //nolint:gosec // no other process writes to the new directory
			}
		case info.Mode().IsRegular():
			err = copyFile(to, path, info.Mode().Perm())
		default: // skip special files such as sockets
			return nil
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && err == nil && d.User.Change {
			err = os.Lchown(to, int(stat.Uid), int(stat.Gid))
		}
		return err
	})
}
