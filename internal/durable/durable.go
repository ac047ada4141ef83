// Package durable implements file operations whose result survives a crash or a power failure. An
// error does not mean that nothing has changed: the change may be visible but not yet durable.
package durable

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// WriteFile atomically creates or replaces a file, so that a crash leaves either the old or the new
// content. See Create for the file's mode and the prepare functions. It also removes the temporary
// files that killed processes have left behind while they wrote the same file.
func WriteFile(path string, data []byte, prepare ...func(*os.File) error) error {
	dir := filepath.Dir(path)
	prefix := "." + filepath.Base(path) + "-"
	removeAbandoned(dir, prefix)
	temporary := filepath.Join(dir, prefix+rand.Text())
	err := Create(temporary, data, prepare...)
	if err == nil {
		err = os.Rename(temporary, path)
	}
	if err == nil {
		return SyncDir(dir)
	}
	_ = os.Remove(temporary) // it may not exist
	// Report the target path, so that a repeated failure always has the same message.
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: failed.Op, Path: path, Err: failed.Err}
	}
	if failed, ok := errors.AsType[*os.LinkError](err); ok {
		return &fs.PathError{Op: "replace", Path: path, Err: failed.Err}
	}
	return err
}

// abandonedAfter is the age from which a temporary file cannot belong to a write in progress. If a
// write does take that long, it fails and leaves the old content.
const abandonedAfter = 10 * time.Minute

// randomText matches the results of rand.Text, but not a suffix that a person would give a file.
var randomText = regexp.MustCompile(`^[A-Z2-7]{26,}$`)

// removeAbandoned removes the old temporary files with a prefix. It ignores errors, because the files
// only take up space.
func removeAbandoned(dir, prefix string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		suffix, hasPrefix := strings.CutPrefix(entry.Name(), prefix)
		if !hasPrefix || !randomText.MatchString(suffix) {
			continue
		}
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(filepath.Join(dir, entry.Name()))
		}
	}
}

// Create writes and fsyncs a file that must not exist yet. The file has mode 0600. The prepare
// functions can change its mode or owner before the data is written. To make the name durable too,
// call SyncDir.
func Create(path string, data []byte, prepare ...func(*os.File) error) (err error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // the caller's path
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	for _, change := range prepare {
		if err := change(file); err != nil {
			return err
		}
	}
	if _, err := file.Write(data); err != nil {
		return err
	}
	return file.Sync()
}

// Remove removes a file if it exists, and fsyncs its directory.
func Remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the creation, renaming and removal of files in a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path) //nolint:gosec // the caller's path
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
