package swap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// logDirs are the usual values of log_directory. Any other directory is preserved as a user file.
var logDirs = []string{"log", "pg_log"}

const (
	// savedLogs is the directory in StateDir that holds the log files while the data is replaced.
	savedLogs = "own.logs"
	// logShare limits copies of log files to this fraction of the free space.
	logShare = 4
)

// SaveLogs saves the log files of the stopped server for RestoreLogs. After an interrupted rewind,
// it keeps the files that were already saved. A failure is only logged, here and in the other
// methods for log files, because the node must be able to rejoin regardless.
func (d *Directory) SaveLogs() {
	if _, interrupted, err := ReadUnfinished(d.User, d.StateDir); err != nil || interrupted {
		return
	}
	d.eachLogDir(func(dir, saved string) error {
		if err := os.RemoveAll(saved); err != nil || !isDir(dir) {
			return err
		}
		if err := d.User.MakeDir(filepath.Dir(saved), 0o700); err != nil {
			return err
		}
		return d.linkFiles(saved, dir)
	})
}

// UnlinkLogs removes the saved log files from the data directory, where pg_rewind would overwrite
// them in place.
func (d *Directory) UnlinkLogs() {
	d.eachLogDir(func(dir, saved string) error {
		if !isDir(saved) || !isDir(dir) {
			return nil
		}
		return d.User.RemoveContent(dir, IsReserved)
	})
}

// RestoreLogs replaces the source's log files in a copy with those that SaveLogs has saved.
func (d *Directory) RestoreLogs() {
	d.UnlinkLogs()
	d.eachLogDir(func(dir, saved string) error {
		if !isDir(saved) {
			return nil
		}
		return d.linkFiles(dir, saved)
	})
}

func (d *Directory) eachLogDir(step func(dir, saved string) error) {
	for _, name := range logDirs {
		if err := step(d.dataPath(name), filepath.Join(d.StateDir, savedLogs, name)); err != nil {
			d.Logger.Warn("could not preserve all PostgreSQL log files", "path", d.dataPath(name), "error", err.Error())
		}
	}
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// linkFiles creates hard links to the regular files of a directory. Where that is impossible, it
// copies as many of the newest files as fit.
func (d *Directory) linkFiles(toDir, fromDir string) error {
	entries, err := os.ReadDir(fromDir)
	if err != nil {
		return err
	}
	// Create the directory only after the listing has succeeded, because UnlinkLogs treats its
	// existence as proof that the files are saved.
	if err := d.User.MakeDir(toDir, 0o700); err != nil {
		return err
	}
	free, _, err := durable.Space(toDir)
	if err != nil {
		return err
	}
	var files []fs.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var copied uint64
	for _, file := range files {
		to := filepath.Join(toDir, file.Name())
		from := filepath.Join(fromDir, file.Name())
		if os.Link(from, to) == nil {
			continue
		}
		copied += uint64(file.Size()) //nolint:gosec // a size is not negative
		if copied > free/logShare {
			return errors.Join(err, &fs.PathError{Op: "copy to", Path: to, Err: pg.ErrDiskFull})
		}
		err = errors.Join(err, d.copyFile(to, from, file))
	}
	return errors.Join(err, host.SyncDir(toDir))
}
