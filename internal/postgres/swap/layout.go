package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/host"
)

// This file keeps the WAL on its own volume when a tool has created data with a plain pg_wal.

// SaveLinks records the linked directories of data that is about to be moved away, so that the data
// that replaces it uses the same volumes.
func (d *Directory) SaveLinks(data Site, linked []Site) error {
	external := slices.DeleteFunc(slices.Clone(linked), func(s Site) bool { return host.Within(s.Dir, data.Dir) })
	return d.linksFile().Write(external)
}

// SavedWALSite returns the WAL directory that SaveLinks has recorded, or the zero value.
func (d *Directory) SavedWALSite() (Site, error) {
	linked, _, err := d.linksFile().Read()
	return walSite(linked), err
}

func walSite(sites []Site) Site {
	if i := slices.IndexFunc(sites, func(s Site) bool { return s.Link == "pg_wal" }); i >= 0 {
		return sites[i]
	}
	return Site{}
}

// AddWALSite moves the WAL of a finished copy to the node's WAL volume, if there is one, unless the
// copy already has a link.
func (d *Directory) AddWALSite(journal *Journal) error {
	dir := journal.Sites[0].NewDir()
	if !isDir(filepath.Join(dir, "pg_wal")) {
		return nil
	}
	linked, err := d.linksToKeep()
	site := walSite(linked)
	if err != nil || site.Dir == "" || host.Within(site.Dir, journal.Sites[0].Dir) {
		return err
	}
	journal.Sites = append(journal.Sites, site)
	if err := d.JournalFile().Write(*journal); err != nil {
		return err
	}
	return d.MoveWAL(dir, site.NewDir(), site.NewDir())
}

// MoveWAL moves the WAL of a stopped server to a directory, and makes pg_wal a link with the given
// target. Repeating the call resumes it.
func (d *Directory) MoveWAL(dataDir, to, target string) error {
	link := filepath.Join(dataDir, "pg_wal")
	if err := d.moveWALFiles(link, to); err != nil {
		return fmt.Errorf("could not move the WAL to %s: %w", to, host.FileFault(to, err))
	}
	return d.ReplaceLink(link, target)
}

// moveWALFiles creates a directory and moves the content of pg_wal there, if it belongs to the
// data.
func (d *Directory) moveWALFiles(link, to string) error {
	from, err := FollowLinks(link)
	if err != nil {
		return err
	}
	to, err = FollowLinks(to)
	if err != nil {
		return err
	}
	if err := d.User.MakeDir(to, 0o700); err != nil {
		return err
	}
	// Any other link has come with a backup, and may lead to the WAL of a running server.
	owned := isDir(link) || IsReserved(filepath.Base(from))
	if !owned || from == to {
		return nil
	}
	return d.moveTree(from, to)
}

// moveTree moves the content of a directory, also between file systems, and removes the directory.
func (d *Directory) moveTree(from, to string) error {
	entries, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		info, err := entry.Info()
		source := filepath.Join(from, entry.Name())
		target := filepath.Join(to, entry.Name())
		switch {
		case err != nil, IsReserved(entry.Name()):
		case entry.IsDir():
			if err = d.User.MakeDir(target, info.Mode().Perm()); err == nil {
				err = d.moveTree(source, target)
			}
		default:
			err = d.moveFile(source, target, info)
		}
		if err != nil {
			return err
		}
	}
	if err := host.SyncDir(to); err != nil {
		return err
	}
	if err := host.SyncDir(filepath.Dir(to)); err != nil {
		return err
	}
	return d.User.RemoveAll(from)
}

// moveFile renames a file. Between file systems, it copies the file and leaves the original.
func (d *Directory) moveFile(from, to string, info fs.FileInfo) error {
	if err := os.Rename(from, to); !errors.Is(err, syscall.EXDEV) {
		return err
	}
	if err := host.RemoveIfExists(to); err != nil {
		return err
	}
	return d.copyFile(to, from, info)
}

// copyFile creates a copy that has the permissions and the modification time in info.
func (d *Directory) copyFile(to, from string, info fs.FileInfo) error {
	if err := host.CopyPrefix(to, from, info.Mode().Perm(), -1); err != nil {
		return err
	}
	if err := d.User.Own(to); err != nil {
		return err
	}
	return os.Chtimes(to, info.ModTime(), info.ModTime())
}

// LinkNewDirs creates the directories of a copy, with the links that lead to them.
func (d *Directory) LinkNewDirs(sites []Site) error {
	dir := sites[0].NewDir()
	if err := d.User.MakeDir(dir, 0o700); err != nil {
		return err
	}
	if err := d.User.MakeDir(filepath.Join(dir, "pg_tblspc"), 0o700); err != nil {
		return err
	}
	for _, s := range sites[1:] {
		if s.From == "" && s.Link != "pg_wal" {
			continue
		}
		if err := d.User.MakeDir(s.NewDir(), 0o700); err != nil {
			return err
		}
		if err := d.ReplaceLink(filepath.Join(dir, s.Link), s.NewDir()); err != nil {
			return err
		}
	}
	return nil
}
