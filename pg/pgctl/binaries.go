package pgctl

import (
	"os"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/swap"
)

// FindBinDir returns the binary directory of the newest supported PostgreSQL on this host. It
// searches /usr/lib/postgresql/*/bin (Debian), /usr/pgsql-*/bin (Red Hat) and PATH.
func FindBinDir() (string, error) { return bindir.Find(0) }

// findBinaries returns the binary directory for the version of the existing data. It also looks for
// the data in the temporary directories of an interrupted clone. If there is no data or no matching
// installation, it returns the directory of the newest installation.
func (cfg *Config) findBinaries() (string, error) {
	dirs := []string{cfg.DataDir}
	if data, err := swap.FollowLinks(cfg.DataDir); err == nil {
		for _, at := range []swap.Site{{Dir: data}, {Dir: data, Inside: true}} {
			dirs = append(dirs, at.OldDir(), at.NewDir())
		}
	}
	for _, dir := range dirs {
		text, err := os.ReadFile(datadir.VersionPath(dir))
		if err != nil {
			continue // checkData reports problems with the data directory
		}
		if major, _ := bindir.LeadingNumber(string(text)); major > 0 {
			if found, err := bindir.Resolve(cfg.BinDir, major); err == nil {
				return found, nil
			}
		}
	}
	return bindir.Resolve(cfg.BinDir, 0)
}
