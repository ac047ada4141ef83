// Package pgdirs removes the directories of test servers.
package pgdirs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// RemoveAll is like os.RemoveAll, but also removes the shared memory left behind by servers that
// were killed in dir. A machine typically allows 4,096 segments, and no server can start once they
// are used up. No process may be using dir.
func RemoveAll(dir string) error {
	err := filepath.WalkDir(dir, func(path string, found fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case !found.IsDir():
			return nil
		}
		text, err := os.ReadFile(filepath.Join(path, "postmaster.pid")) //nolint:gosec // the caller's directory
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if id, ok := Segment(string(text)); err == nil && ok {
			err = removeSegment(id)
		}
		if err != nil {
			return fmt.Errorf("shared memory of %s: %w", path, err)
		}
		return filepath.SkipDir
	})
	return errors.Join(err, os.RemoveAll(dir))
}

// Segment returns the shared memory ID from the contents of postmaster.pid: the second number on
// the seventh line.
func Segment(lock string) (int, bool) {
	lines := strings.Split(lock, "\n")
	if len(lines) < 7 {
		return 0, false
	}
	fields := strings.Fields(lines[6])
	if len(fields) != 2 {
		return 0, false
	}
	id, err := strconv.Atoi(fields[1])
	return id, err == nil
}
