// Package durable implements file operations whose result survives a crash or a power failure. An
// error does not mean that nothing has changed: the change may be visible but not yet durable.
package durable

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// WriteFile atomically creates or replaces a file, so that a crash leaves either the old or the new
// content. See Create for the file's mode and the prepare functions.
func WriteFile(path string, data []byte, prepare ...func(*os.File) error) error {
	dir := filepath.Dir(path)
	temporary := filepath.Join(dir, "."+filepath.Base(path)+"-"+rand.Text())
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
