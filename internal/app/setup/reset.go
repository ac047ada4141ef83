package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/datadir"
)

// ErrRunning is wrapped by the error of Reset for a node that has not been stopped.
var ErrRunning = errors.New("is still running")

// Paths returns the existing files and directories that belong to the node. The configuration file
// comes last, so that an interrupted Reset can be repeated.
func (p Place) Paths(cfg *config.Config) []string {
	data := cmp.Or(cfg.Postgres.DataDir, cfg.Witness.Dir)
	paths, _ := filepath.Glob(data + ".former-*[0-9]") // An invalid pattern matches nothing.
	paths = append(paths, data, cfg.DCS.Embedded.DataDir)
	// Whatever is inside the state directory is renamed with it.
	paths = slices.DeleteFunc(paths, func(path string) bool { return filepath.Dir(path) == cfg.Postgres.StateDir })
	if Held(cfg) {
		paths = slices.DeleteFunc(paths, func(path string) bool { return path == data })
	}
	paths = append(paths, cfg.Postgres.StateDir)
	if _, err := os.Stat(p.path(caFile)); err == nil {
		paths = append(paths, p.Dir())
	}
	return slices.DeleteFunc(append(paths, p.File), func(path string) bool {
		_, err := os.Lstat(path)
		return path == "" || errors.Is(err, fs.ErrNotExist)
	})
}

// Held reports whether the node's data still belongs to another service, because a conversion is pending.
func Held(cfg *config.Config) bool {
	_, err := os.Lstat(filepath.Join(cfg.Postgres.StateDir, statedir.HoldFile))
	return err == nil
}

// Reset renames the files and directories of a stopped node, so that the host can create or join
// another cluster. It deletes nothing, and returns the suffix of the new names.
func (p Place) Reset(cfg *config.Config, now time.Time) (suffix string, err error) {
	agentLock := filepath.Join(cfg.Postgres.StateDir, statedir.LockFile)
	serverLock := filepath.Join(cmp.Or(cfg.Postgres.DataDir, cfg.Witness.Dir), datadir.LockFile)
	for _, file := range []string{agentLock, serverLock} {
		if pid, _ := runningProcess(file); pid != 0 && !Held(cfg) {
			return "", fmt.Errorf("process %d from %s %w; stop pghad and PostgreSQL first", pid, file, ErrRunning)
		}
	}
	suffix = ".reset-" + now.UTC().Format("20060102T150405.000")
	for _, path := range p.Paths(cfg) {
		rename := func() error {
			if err := os.Rename(path, path+suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%w; if it is a mount point, unmount it and run the command again", err)
			}
			return durable.SyncDir(filepath.Dir(path))
		}
		if p.userControls(path) {
			err = rename()
		} else {
			err = osuser.AsRoot(rename)
		}
		if err != nil {
			return suffix, err
		}
	}
	return suffix, nil
}

// userControls reports whether the node's user can choose what a rename of path affects, in which case
// root must not perform it.
func (p Place) userControls(path string) bool {
	// A rename follows no link at the end of a path, but the user may redirect a directory above it.
	if osuser.Exposed(filepath.Dir(path)) {
		return true
	}
	fromConfiguration := path != p.File && path != p.Dir()
	return fromConfiguration && osuser.Exposed(p.File)
}
