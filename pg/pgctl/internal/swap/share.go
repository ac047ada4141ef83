package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/pg/pgctl/internal/host"
)

// CanShare returns an error unless the file systems of all sites support reflinks, as XFS and Btrfs
// do.
func (r *Replacement) CanShare(sites []Site) error {
	for _, s := range sites {
		probe := filepath.Join(filepath.Dir(s.NewDir()), "pgsql_tmp.pghad.probe")
		from := r.dataPath("PG_VERSION")
		if s.Link != "" { // the site may be on another file system
			from = probe + ".from"
			if err := os.WriteFile(from, []byte("x"), 0o600); err != nil {
				return host.FileFault(from, err)
			}
		}
		err := host.ShareFile(probe, from, 0o600)
		err = errors.Join(err, host.RemoveIfExists(probe))
		if s.Link != "" {
			err = errors.Join(err, host.RemoveIfExists(from))
		}
		if err != nil {
			return fmt.Errorf("could not create a reflink in %s: %w", s.Dir, err)
		}
	}
	return nil
}

// Share fills the new directories with reflinks to the existing data. The server must be stopped.
func (r *Replacement) Share(sites []Site) error {
	for _, s := range sites {
		if err := r.shareTree(s, sites); err != nil {
			return fmt.Errorf("copy %s with reflinks: %w", s.Dir, err)
		}
	}
	return nil
}

func (r *Replacement) shareTree(s Site, sites []Site) error {
	defer r.User.Effects.Begin("share " + filepath.Base(s.Dir))()
	links := map[string]string{}
	if s.Link == "" {
		for _, other := range sites {
			links[other.Link] = other.NewDir()
		}
	}
	return r.duplicateTree(s.NewDir(), s.Dir, links, host.ShareFile)
}

// duplicateTree copies a directory with the given function, and preserves owners and permissions.
// The links argument maps the relative paths of symlinks to new targets.
func (r *Replacement) duplicateTree(toDir, fromDir string, links map[string]string, copyFile func(to, from string, mode fs.FileMode) error) error {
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
			return r.User.MakeDir(to, info.Mode().Perm())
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
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && err == nil && r.User.Change {
			err = os.Lchown(to, int(stat.Uid), int(stat.Gid))
		}
		return err
	})
}
