package walarchive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// ErrDeclined indicates an ordinary failure of an archive or restore command. A restore command
// reports both a missing file and most outages in this way.
var ErrDeclined = errors.New("the command failed")

// declinedError is an ErrDeclined with the command's exit status and message.
type declinedError struct {
	status int // zero if a restore command succeeded without returning a file
	cause  error
}

func (e *declinedError) Error() string   { return e.cause.Error() }
func (e *declinedError) Unwrap() []error { return []error{ErrDeclined, e.cause} }

// These exit statuses have the same meaning in the shell and in PostgreSQL.
const (
	highestOrdinaryStatus = 125
	statusNotExecutable   = 126
	statusNotFound        = 127
)

// exitStatus returns the exit status of a failed command, or -1 if the command did not exit by itself.
func exitStatus(err error) int {
	if exit, exited := errors.AsType[*exec.ExitError](err); exited {
		return exit.ExitCode()
	}
	return -1
}

// Shell runs archive and restore commands as PostgreSQL would. All paths in its methods are relative
// to DataDir.
type Shell struct {
	User    host.User
	DataDir string
	// ArchiveCommand is the user's command, which the one passed to Run may call. Errors do not repeat it.
	ArchiveCommand string
}

// Run runs a command for one file.
func (s Shell) Run(ctx context.Context, command, name, path string) error {
	// The command does not inherit the controller's lock, because it may leave a prefetching process behind.
	tool := process.Tool{
		Argv:            process.FileCommand(command, name, path),
		Configured:      []string{command, s.ArchiveCommand},
		Dir:             s.DataDir,
		LeavesProcesses: true,
	}
	_, err := process.Programs{User: s.User}.Execute(ctx, tool)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return fmt.Errorf("the command did not finish: %w", cause)
	}
	if status := exitStatus(err); status > 0 && status <= highestOrdinaryStatus {
		return &declinedError{status: status, cause: err}
	}
	return err
}

// Restore copies an archived file to the destination, and verifies that the result is not empty.
func (s Shell) Restore(ctx context.Context, command, name, destination string) error {
	path := filepath.Join(s.DataDir, destination)
	if err := host.RemoveIfExists(path); err != nil {
		return err
	}
	if err := s.Run(ctx, command, name, destination); err != nil {
		return err
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &declinedError{cause: errors.New("the command succeeded, but created no file")}
	case err != nil:
		return err
	case info.Size() == 0:
		return &declinedError{cause: errors.New("the command succeeded, but the file is empty")}
	}
	return nil
}

// Read returns the content of an archived file. The command writes the file to dir.
func (s Shell) Read(ctx context.Context, command, name, dir string) ([]byte, error) {
	destination := Destination(dir, name)
	defer host.RemoveIfExists(filepath.Join(s.DataDir, destination)) //nolint:errcheck // the next call removes it too
	if err := s.Restore(ctx, command, name, destination); err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(s.DataDir, destination)) //nolint:gosec // a file in the data directory
}

// Push runs an archive command for a file that is not in PostgreSQL's archive queue.
func (s Shell) Push(ctx context.Context, command, name string, content []byte) error {
	return s.WithScratch(func(dir string) error {
		path := filepath.Join(dir, name)
		if err := s.User.WriteFile(filepath.Join(s.DataDir, path), content); err != nil {
			return err
		}
		return s.Run(ctx, synchronous(command), name, path)
	})
}

// ScratchPrefix starts the paths of the directories that hold files on their way from or to the
// archive. Base backups and pg_rewind skip these directories.
const ScratchPrefix = "pg_wal/" + host.BesidePrefix + "fetched"

// WithScratch calls a function with a new directory, which it removes afterward. Several processes
// and goroutines may be using the archive at the same time.
func (s Shell) WithScratch(use func(dir string) error) error {
	path, err := os.MkdirTemp(filepath.Join(s.DataDir, filepath.Dir(ScratchPrefix)), filepath.Base(ScratchPrefix)+"-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(path) //nolint:errcheck // the next start of the server removes it too
	if err := s.User.Own(path); err != nil {
		return err
	}
	return use(filepath.Join(filepath.Dir(ScratchPrefix), filepath.Base(path)))
}

// RemoveScratch removes all directories with ScratchPrefix, which a killed process may have left behind.
func (s Shell) RemoveScratch() error {
	dirs, err := filepath.Glob(datadir.EscapeGlob(filepath.Join(s.DataDir, ScratchPrefix)) + "*")
	for _, dir := range dirs {
		err = errors.Join(err, s.User.RemoveAll(dir))
	}
	return err
}

// Fault returns the error for an archive that does not deliver the right WAL.
func (s Shell) Fault(err error, remedy string) error {
	return &pg.FaultError{Kind: pg.ErrRestoreCommand, Path: s.DataDir, Err: err, Remedy: remedy}
}

// Destination returns the path that PostgreSQL would restore a file to, but in the given directory.
// Archive tools recognize these names.
func Destination(dir, name string) string {
	if isHistory(name) {
		return filepath.Join(dir, "RECOVERYHISTORY")
	}
	return filepath.Join(dir, "RECOVERYXLOG")
}

func isHistory(name string) bool { return strings.HasSuffix(name, ".history") }

// synchronous turns off the background work of archive tools for a single request. pgBackRest's
// asynchronous mode serves only PostgreSQL's own queue, and answers from a local spool directory while
// the repository is down. WAL-G would prefetch segments into a directory that is about to be removed.
func synchronous(command string) string {
	return "export PGBACKREST_ARCHIVE_ASYNC=n WALG_DOWNLOAD_CONCURRENCY=1\n" + command
}
