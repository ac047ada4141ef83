package preflight

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
)

// checkDataDir verifies that the path is usable as a data directory. The directory or its parent
// must be writable, because clones are created there.
func checkDataDir(cfg *config.Config) error {
	const key = "postgres.data_dir"
	dir := cfg.Postgres.DataDir
	exists, err := checkDirectory(cfg, key, dir)
	if err != nil {
		return err
	}
	parent := filepath.Dir(dir)
	err = unix.Access(parent, unix.W_OK|unix.X_OK)
	if err != nil && (!exists || unix.Access(dir, unix.W_OK|unix.X_OK) != nil) {
		return cfg.Problem(key, fmt.Sprintf("directory %s is not writable (%v), so clones cannot be created there; "+
			"make it writable by the user that runs pghad, or use a subdirectory", parent, err))
	}
	if !exists {
		return nil
	}
	entries, err := os.ReadDir(dir)
	switch {
	case err != nil:
		return cfg.Problem(key, fmt.Sprintf("%v; %s", err, permissionHint(dir, os.Geteuid())))
	case len(entries) == 0:
		return nil
	}
	// If the node has run here before, it can repair an incomplete data directory.
	if localnode.HoldsData(cfg) || statedir.HasState(cfg) {
		return nil
	}
	return cfg.Problem(key, dir+" is not empty and is not a PostgreSQL data directory; empty it, or choose another path")
}

func checkStateDir(cfg *config.Config) error {
	return checkWritable(cfg, "postgres.state_dir", cfg.Postgres.StateDir)
}

func checkWitnessDir(cfg *config.Config) error {
	if !cfg.Witness.Enabled {
		return nil
	}
	if filepath.Dir(cfg.Witness.Dir) == cfg.Postgres.StateDir { // which may not exist yet
		return nil
	}
	return checkWritable(cfg, "witness.dir", cfg.Witness.Dir)
}

// checkWritable verifies that a directory is writable or can be created.
func checkWritable(cfg *config.Config, key, dir string) error {
	exists, err := checkDirectory(cfg, key, dir)
	if err != nil {
		return err
	}
	if !exists {
		dir = filepath.Dir(dir)
	}
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
		return cfg.Problem(key, fmt.Sprintf("directory %s is not writable (%v); make it writable by the user that runs pghad", dir, err))
	}
	return nil
}

// checkDirectory verifies that dir is a directory or that its parent exists. It reports whether dir
// exists.
func checkDirectory(cfg *config.Config, key, dir string) (exists bool, err error) {
	info, err := os.Stat(dir)
	switch {
	case err == nil && info.IsDir():
		return true, nil
	case err == nil:
		return false, cfg.Problem(key, dir+" is not a directory; choose another path")
	case !errors.Is(err, os.ErrNotExist):
		return false, cfg.Problem(key, fmt.Sprintf("%v; specify a directory that pghad can access", err))
	}
	if _, err := os.Stat(filepath.Dir(dir)); err != nil {
		return false, cfg.Problem(key, filepath.Dir(dir)+" does not exist; create it, or choose another path")
	}
	return false, nil
}

// permissionHint tells the operator how to make an unreadable directory accessible to the user with
// the given ID. It never suggests running as root, because PostgreSQL refuses to run as root.
func permissionHint(dir string, uid int) string {
	name := func(uid int) string {
		if account, err := user.LookupId(strconv.Itoa(uid)); err == nil {
			return account.Username
		}
		return strconv.Itoa(uid)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return "make it readable by the user that runs pghad"
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 && int(owner.Uid) != uid {
		return fmt.Sprintf("it is owned by %s; run pghad as that user", name(int(owner.Uid)))
	}
	return fmt.Sprintf("change its owner to the PostgreSQL user: chown -R %s: %s", name(uid), dir)
}

// checkLog verifies that the directory of postgres.log exists. The default log file is in the state
// directory.
func checkLog(cfg *config.Config) error {
	dir := filepath.Dir(cfg.Postgres.Log)
	if cfg.Postgres.Log == "" || dir == cfg.Postgres.StateDir {
		return nil
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return cfg.Problem("postgres.log", dir+" is not a directory; create it, or choose another path")
	}
	return nil
}
