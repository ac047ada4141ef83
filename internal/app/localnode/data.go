package localnode

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// HoldsData reports whether the data directory contains PostgreSQL data. A directory that cannot be
// read counts as data, so that the code that opens it reports the error.
func HoldsData(cfg *config.Config) bool {
	_, err := datadir.Major(cfg.Postgres.DataDir)
	return !errors.Is(err, pg.ErrNoData) && !errors.Is(err, pg.ErrNotData)
}

// ServerRunning reports whether a server is running in the node's data directory.
func ServerRunning(cfg *config.Config) (bool, error) {
	if cfg.Witness.Enabled {
		return false, nil
	}
	pid, err := process.Running(cfg.Postgres.DataDir)
	if err != nil {
		return false, cfg.Problem("postgres.data_dir", err.Error())
	}
	return pid != 0, nil
}

// HasMark reports whether a file may exist in the state directory of a node that adopts a server.
func HasMark(cfg *config.Config, name string) bool {
	_, err := os.Lstat(filepath.Join(cfg.Postgres.StateDir, name))
	return cfg.BootstrapFrom == config.FromExisting && !errors.Is(err, fs.ErrNotExist)
}
