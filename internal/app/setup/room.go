package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/process"
)

// makeRoom prepares the directories for a replica of a converted server, after CheckNeeds and occupy. The
// replica uses the same paths, because the configuration of backup tools names them. makeRoom returns the
// new name of the package's unused data directory, if that was in the way.
func (p Place) makeRoom(ctx context.Context, n Needs, report func(line string)) (renamed string, _ error) {
	if err := StopServer(ctx, n.DataDir, report); err != nil {
		return "", err
	}
	if hasNoTables(n.DataDir) {
		renamed = n.DataDir + UnusedSuffix(".before-pghad", n.DataDir)
		if err := p.renameStoppedData(ctx, n.DataDir, renamed); err != nil {
			return "", err
		}
	}
	dirs := slices.Sorted(maps.Keys(n.Space))
	dirs = append(dirs, n.DataDir+".pghad", n.DataDir+".etcd")
	return renamed, p.MakeDirs(dirs...)
}

// UnusedSuffix returns the suffix, with a number if one of the paths exists with that suffix already.
func UnusedSuffix(suffix string, paths ...string) string {
	unused := suffix
	isTaken := func(path string) bool {
		_, err := os.Lstat(path + unused)
		return err == nil
	}
	for number := 2; slices.ContainsFunc(paths, isTaken); number++ {
		unused = suffix + "-" + strconv.Itoa(number)
	}
	return unused
}

// renameStoppedData renames a data directory, unless a server may be running in it.
func (p Place) renameStoppedData(ctx context.Context, from, to string) error {
	if pid, err := process.Running(from); err != nil || pid != 0 {
		return fmt.Errorf("the server in %s %w; stop it", from, errRunning)
	}
	err := Rename(from, to)
	if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV) { // a mount point, or a layer of an image
		return p.moveContent(ctx, from, to)
	}
	return err
}

// moveContent is the substitute for renaming a directory that cannot be renamed.
func (p Place) moveContent(ctx context.Context, from, to string) error {
	if err := p.MakeDirs(to); err != nil {
		return err
	}
	return p.Run(ctx, true, io.Discard, "sh", "-ec", `mv -n "$0"/* "$1"; rmdir "$0" || true`, from, to)
}

// MakeDirs creates directories for the node's user, who may be unable to write their parents.
func (p Place) MakeDirs(dirs ...string) error {
	var errs []error
	for _, dir := range dirs {
		if exists := existingParent(dir) == dir; exists {
			continue
		}
		err := within(dir, func() error { return p.makeDir(dir) })
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p Place) makeDir(dir string) error {
	// A stricter umask would keep the user out of the parents that root creates.
	previous := unix.Umask(0o022)
	defer unix.Umask(previous)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil { //nolint:gosec // the user must reach dir
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return os.Lchown(dir, p.Owner.uid, p.Owner.gid)
}

// Discard removes whatever New has written, which is necessary if New was interrupted.
func (p Place) Discard() error {
	names := slices.Collect(maps.Keys(nodeFiles))
	names = append(names, serverRootsFile, authorityKey, authorityPlan)
	names = append(names, filepath.Dir(authorityKey)) // The directory is empty by then.
	paths := []string{p.File}
	for _, name := range names {
		paths = append(paths, p.path(name))
	}
	var errs []error
	for _, path := range paths {
		err := within(path, func() error { return os.Remove(path) })
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// SetAsideFormerNode renames the files that a node has left behind after pghad leave, so that the host can
// create another cluster. It returns the suffix of the new names.
func (p Place) SetAsideFormerNode(dataDir string) (suffix string, _ error) {
	suffix = ".left-" + time.Now().UTC().Format("20060102T150405")
	paths := []string{dataDir + ".etcd", dataDir + ".pghad", p.path(filepath.Dir(authorityKey)), p.path(serverRootsFile)}
	for name := range nodeFiles {
		paths = append(paths, p.path(name))
	}
	for _, path := range paths {
		if err := Rename(path, path+suffix); err != nil {
			return "", err
		}
	}
	return suffix, nil
}
