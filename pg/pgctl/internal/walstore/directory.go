package walstore

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
)

// WALDir returns the directory with the WAL files of the store in dir.
func WALDir(dir string) string { return filepath.Join(dir, "pg_wal") }

// IsStore reports whether a directory contains nothing but the files of a store.
func IsStore(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	for _, entry := range entries {
		name := entry.Name()
		holdsWAL := name == "pg_wal" || name == spareFile || name == nextFile
		holdsState := strings.Contains(name, stateFile) // including a temporary file
		if !holdsWAL && !holdsState {
			return false
		}
	}
	return true
}

// Link creates a copy of a closed store that shares its files.
func Link(user host.User, to, from string) error {
	if err := user.MakeDir(WALDir(to), 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(WALDir(from))
	for _, entry := range entries {
		if err == nil {
			err = os.Link(filepath.Join(WALDir(from), entry.Name()), filepath.Join(WALDir(to), entry.Name()))
		}
	}
	if err == nil {
		err = os.Link(filepath.Join(from, stateFile), filepath.Join(to, stateFile))
	}
	if err == nil {
		err = host.SyncDir(WALDir(to))
	}
	return host.FileFault(to, err)
}
