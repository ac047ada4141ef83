package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
)

// errRunning is wrapped by the error of Reset for a node that has not been stopped.
var errRunning = errors.New("is still running")

// Reset stops the node, and renames its files and directories.
func (in *Installer) Reset(ctx context.Context) error {
	cfg, err := config.Load(config.Options{File: in.Place.File, Client: true})
	if err != nil {
		return err
	}
	if cfg.Postgres.DataDir == "" && cfg.Witness.Dir == "" {
		return cfg.Problem("postgres.data_dir", "is not set; specify the configuration file of a node")
	}
	paths := strings.Join(in.Place.Paths(cfg), ", ")
	if mayRunPrimary(cfg) {
		in.Sayf("warning: this node may be the primary, and its database will be out of service; to keep it as a plain server, run pghad leave instead")
	}
	if err := in.Confirm(ctx, fmt.Sprintf("Stop node %s of cluster %s and rename %s?", cfg.Node, cfg.Cluster, paths)); err != nil {
		return err
	}
	managed := in.Place.Managed(ctx)
	if managed {
		if err := in.Place.Stop(ctx); err != nil {
			return err
		}
	}
	if err := StopStandby(ctx, cfg, in.sayLine); err != nil {
		return err
	}
	suffix, err := in.Place.Reset(cfg, time.Now())
	if err != nil {
		return WithExitCode(err)
	}
	// No service may start the data directory until it has been renamed.
	if managed {
		if err := in.Place.vacate(ctx, cfg.Postgres.DataDir); err != nil {
			in.Sayf("warning: could not remove pghad's changes to other units: %s", err)
		}
	}
	return in.Print(fmt.Sprintf("added the suffix %s to %s\nthis host is ready for pghad init or pghad join\n", suffix, paths))
}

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

// startOver returns the advice for a host whose existing node is in the way. pghad reset stops the
// node's server for good, so it is advised only if that is known not to be a primary.
func (p Place) startOver() string {
	if _, err := os.Lstat(p.File); errors.Is(err, fs.ErrNotExist) {
		return "rename it"
	}
	cfg, err := config.Load(config.Options{File: p.File, Client: true})
	if err == nil && !mayRunPrimary(cfg) {
		return "to discard this node and start over, run pghad reset"
	}
	return `this host may run the primary of a cluster; if you no longer need that cluster, see "Starting over" in /usr/share/doc/pghad/docs/install.md`
}

// mayRunPrimary reports whether pghad reset might stop a primary.
func mayRunPrimary(cfg *config.Config) bool {
	if cfg.Postgres.DataDir == "" || Held(cfg) {
		return false
	}
	control, err := osuser.Access(cfg.Postgres.DataDir, datadir.ReadControl)
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	return err != nil || control.State == datadir.StateInProduction
}

// StopStandby stops a standby that has outlived its agent, as it does in maintenance mode and after
// pghad leave on the primary.
func StopStandby(ctx context.Context, cfg *config.Config, report func(line string)) error {
	agent := runningProcess(filepath.Join(cfg.Postgres.StateDir, statedir.LockFile))
	_, errSignal := os.Stat(datadir.SignalPath(cfg.Postgres.DataDir))
	isStandby := cfg.Postgres.DataDir != "" && errSignal == nil
	if agent != 0 || !isStandby || Held(cfg) {
		return nil // Reset reports a process that is still running.
	}
	err := StopServer(ctx, cfg.Postgres.DataDir, report)
	if errors.Is(err, process.ErrNotClean) {
		return nil // The data is being discarded.
	}
	return err
}

// Reset renames the files and directories of a stopped node, so that the host can create or join
// another cluster. It deletes nothing, and returns the suffix of the new names.
func (p Place) Reset(cfg *config.Config, now time.Time) (suffix string, err error) {
	agentLock := filepath.Join(cfg.Postgres.StateDir, statedir.LockFile)
	serverLock := filepath.Join(cmp.Or(cfg.Postgres.DataDir, cfg.Witness.Dir), datadir.LockFile)
	for _, file := range []string{agentLock, serverLock} {
		if pid := runningProcess(file); pid != 0 && !Held(cfg) {
			return "", fmt.Errorf("process %d from %s %w; stop pghad and PostgreSQL first", pid, file, errRunning)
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
