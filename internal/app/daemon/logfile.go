package daemon

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
)

// serverLog is the name of PostgreSQL's log file in the state directory.
const serverLog = "postgresql.log"

// linkLog redirects PostgreSQL's output to postgres.log by making serverLog a symbolic link to that
// file. An existing regular log file is renamed and retained. If postgres.log is not set, a link
// from an earlier configuration is removed.
func linkLog(cfg *config.Config) error {
	link := filepath.Join(cfg.Postgres.StateDir, serverLog)
	info, err := os.Lstat(link)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return cfg.Problem("postgres.state_dir", err.Error())
	}
	isLink := err == nil && info.Mode()&os.ModeSymlink != 0
	wanted := cfg.Postgres.Log
	if wanted == link {
		wanted = ""
	}
	if isLink {
		if target, err := os.Readlink(link); err == nil && target == wanted {
			return nil
		}
		if err := os.Remove(link); err != nil {
			return cfg.Problem("postgres.state_dir", err.Error())
		}
	}
	if wanted == "" {
		return nil
	}
	if err == nil && !isLink {
		if err := os.Rename(link, link+".old"); err != nil {
			return cfg.Problem("postgres.state_dir", err.Error())
		}
	}
	if err := os.Symlink(wanted, link); err != nil {
		return cfg.Problem("postgres.log", err.Error())
	}
	return nil
}
