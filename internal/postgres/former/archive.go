package former

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/pg"
)

// A primary that stops archives nothing, and normally its successor archives the rest of its WAL. Data
// that was replaced has no successor, so this file archives that WAL from the retained data.

// findUnarchived returns the files that a stopped primary has not archived, up to the segment that
// contains the end position.
func findUnarchived(dataDir string, end pg.LSN) ([]string, error) {
	// Data that was not archived has no place in the archive. In a disaster recovery it is an empty
	// cluster, whose files have the same names as those of the lost one.
	settings, _ := host.ReadIfExists(filepath.Join(dataDir, conf.ManagedFile)) // Damaged data may have been archived.
	if strings.Contains(settings, conf.Setting{Name: "archive_mode", Value: "off"}.String()) {
		return nil, nil
	}
	dir := filepath.Join(dataDir, "pg_wal")
	files, err := datadir.Waiting(dataDir)
	files = slices.DeleteFunc(files, func(name string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			return errors.Is(err, fs.ErrNotExist)
		}
		size := uint64(info.Size()) //nolint:gosec // a size is not negative
		_, next, isSegment := datadir.SegmentEnd(name, size)
		return isSegment && next-pg.LSN(size) > end
	})
	// A clean shutdown completes the last segment with commits. pg_upgrade renames the control file.
	control, errControl := datadir.ReadControl(dataDir)
	if errors.Is(errControl, fs.ErrNotExist) || control.State == datadir.StateShutDown {
		return files, err
	}
	last, errLast := lastSegment(dataDir)
	if errLast == nil && !slices.Contains(files, last) {
		files = append(files, last)
	}
	return files, errors.Join(err, errLast)
}

// lastSegment returns the name of the segment in which a server's WAL ends. Its timeline never
// continues, because data that is taken back starts a new one.
func lastSegment(dataDir string) (string, error) {
	dir := filepath.Join(dataDir, "pg_wal")
	data, err := datadir.ReadBackup(dataDir)
	if err != nil {
		return "", err
	}
	end, err := datadir.End(dir, data.Geometry, data.Checkpoint.LSN)
	if err != nil {
		return "", err
	}
	timeline, err := datadir.TimelineOf(dir, data.Geometry, end)
	return data.Geometry.FileName(timeline, end-1), err
}

// controlFile returns the path of the control file, which pg_upgrade --link renames.
func (n moveState) controlFile() string {
	path := datadir.ControlPath(n.Dir)
	if _, err := os.Stat(path + ".old"); err == nil {
		return path + ".old"
	}
	return path
}

// unarchived returns the files of retained data that remain to be archived.
func (n moveState) unarchived() []string {
	if _, err := os.Stat(n.walDir()); n.Phase != kept || errors.Is(err, fs.ErrNotExist) { // An operator may have deleted it.
		return nil
	}
	status := filepath.Join(n.walDir(), "archive_status")
	files := slices.Clone(n.Unarchived)
	if n.Unarchived == nil { // A primary that was fenced has not shut down cleanly.
		if control, err := datadir.ReadControlFile(n.controlFile()); err == nil && control.State == datadir.StateShutDown {
			marks, _ := filepath.Glob(filepath.Join(datadir.EscapeGlob(status), "*.ready")) // the pattern is valid
			for _, mark := range marks {
				files = append(files, strings.TrimSuffix(filepath.Base(mark), ".ready"))
			}
		}
	}
	return slices.DeleteFunc(files, func(name string) bool {
		_, err := os.Stat(filepath.Join(status, name+".done"))
		return err == nil
	})
}

// Unarchived returns the paths of the retained WAL files that Archive has yet to archive.
func (k *Keeper) Unarchived() (paths []string, _ error) {
	moveStates, err := k.moveStates()
	for _, n := range moveStates {
		for _, name := range n.unarchived() {
			paths = append(paths, filepath.Join(n.walDir(), name))
		}
	}
	return paths, err
}

// Archive archives the files that Unarchived returns. The commands are those of pgctl.Archive. The
// replacement must have taken effect, and a server may be running on the new data.
func (k *Keeper) Archive(ctx context.Context, command, restoreCommand string) error {
	moveStates, err := k.moveStates()
	for _, n := range moveStates {
		err = errors.Join(err, k.archiveData(ctx, n, command, restoreCommand))
	}
	return err
}

func (k *Keeper) archiveData(ctx context.Context, n moveState, command, restoreCommand string) error {
	files := n.unarchived()
	if len(files) == 0 {
		return nil
	}
	// pgBackRest compares a file with the control file of the data directory, so it gets a directory
	// that has the old one. In asynchronous mode, it would use the running server's queue.
	view, err := os.MkdirTemp("", "pghad-archive-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(view) //nolint:errcheck // only temporary files and links
	if err := k.fillView(view, n); err != nil {
		return err
	}
	run := func(command, name, path string) error {
		ctx, cancel := context.WithTimeout(ctx, process.FileCommandTimeout)
		defer cancel()
		tool := process.Tool{
			Argv:       process.FileCommand(command, name, path),
			Env:        []string{"PGBACKREST_PG1_PATH=" + view, "PGBACKREST_ARCHIVE_ASYNC=n"},
			Configured: []string{command},
			Dir:        k.cfg.DataDir,
		}
		_, err := process.Programs{User: k.user}.Execute(ctx, tool)
		return err
	}
	for _, name := range files {
		path := filepath.Join(view, "pg_wal", name)
		fetched := filepath.Join(view, "RECOVERYXLOG")
		// Many commands refuse a file that the archive already has.
		if err := run(command, name, path); err != nil {
			// The copy of the previous file must not be taken for this one.
			if err := host.RemoveIfExists(fetched); err != nil {
				return err
			}
			archived := run(restoreCommand, name, fetched) == nil && serves(name, fetched, path)
			if !archived {
				return fmt.Errorf("could not archive %s: %w", filepath.Join(n.walDir(), name), err)
			}
		}
		if err := datadir.MarkArchived(k.user, view, name); err != nil {
			return err
		}
	}
	return nil
}

// fillView gives an empty directory the control file and the WAL of retained data.
func (k *Keeper) fillView(view string, n moveState) error {
	if err := k.user.Own(view); err != nil {
		return err
	}
	if err := k.user.MakeDir(filepath.Join(view, "global"), 0o700); err != nil {
		return err
	}
	if err := k.user.CopyFile(datadir.ControlPath(view), n.controlFile()); err != nil {
		return err
	}
	return os.Symlink(n.walDir(), filepath.Join(view, "pg_wal"))
}

// serves applies walarchive.Serves to two files.
func serves(name, archivedPath, localPath string) bool {
	archived, errArchived := os.ReadFile(archivedPath) //nolint:gosec // a WAL file
	local, errLocal := os.ReadFile(localPath)          //nolint:gosec // a WAL file
	return errArchived == nil && errLocal == nil && walarchive.Serves(name, archived, local)
}
