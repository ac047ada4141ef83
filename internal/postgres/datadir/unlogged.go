package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// HasUnlogged reports whether any database has an unlogged table or sequence. Only those relations
// have an initialization fork.
func HasUnlogged(dataDir string) (bool, error) {
	for _, pattern := range []string{"base/[0-9]*", "pg_tblspc/*/PG_*/[0-9]*"} {
		databases, err := filepath.Glob(filepath.Join(EscapeGlob(dataDir), pattern))
		if err != nil {
			return false, fmt.Errorf("could not list the databases: %w", err)
		}
		for _, database := range databases {
			if found, err := hasInitFork(database); found || err != nil {
				return found, err
			}
		}
	}
	return false, nil
}

func hasInitFork(database string) (bool, error) {
	directory, err := os.Open(database) //nolint:gosec // a directory of the server
	if err != nil {
		return false, fmt.Errorf("could not list the files of a database: %w", err)
	}
	defer directory.Close() //nolint:errcheck // only read
	for {
		names, err := directory.Readdirnames(1024)
		switch {
		case errors.Is(err, io.EOF):
			return false, nil
		case err != nil:
			return false, fmt.Errorf("could not list the files of a database: %w", err)
		case slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, "_init") }):
			return true, nil
		}
	}
}
