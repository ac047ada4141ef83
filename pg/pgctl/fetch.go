package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// This file runs archive and restore commands outside of PostgreSQL.

// errDeclined indicates an ordinary failure of an archive or restore command. That is also how a
// restore command reports a missing file.
var errDeclined = errors.New("the command failed")

// runFileCommand runs an archive or restore command for one file, as PostgreSQL would. The path is
// relative to the data directory.
func (b *base) runFileCommand(ctx context.Context, command, name, path string) error {
	// The command does not inherit the controller's lock, because it may leave a prefetching process behind.
	_, err := process.Programs{User: b.cfg.account}.Execute(ctx, process.Tool{Argv: process.FileCommand(command, name, path), Dir: b.cfg.DataDir})
	const highestOrdinary = 125 // as in PostgreSQL, a higher status or a signal means that the command is broken
	if exit, failed := errors.AsType[*exec.ExitError](err); failed && exit.ExitCode() > 0 && exit.ExitCode() <= highestOrdinary {
		return fmt.Errorf("%w: %w", errDeclined, err)
	}
	return err
}

// restoreFile returns the content of an archived file. The command writes the file to dir, which is
// relative to the data directory. The error wraps errDeclined if the file may not exist.
func (b *base) restoreFile(ctx context.Context, command, name, dir string) ([]byte, error) {
	// Use the same destination name as PostgreSQL, because archive tools recognize it.
	destination := filepath.Join(dir, "RECOVERYXLOG")
	if strings.HasSuffix(name, ".history") {
		destination = filepath.Join(dir, "RECOVERYHISTORY")
	}
	if err := host.RemoveIfExists(b.dataPath(destination)); err != nil {
		return nil, err
	}
	defer host.RemoveIfExists(b.dataPath(destination)) //nolint:errcheck // the next call removes it too
	if err := b.runFileCommand(ctx, command, name, destination); err != nil {
		if context.Cause(ctx) != nil {
			return nil, err
		}
		return nil, b.archiveFault(fmt.Errorf("could not restore %s: %w", name, err), "check the archive and the restore command")
	}
	data, err := os.ReadFile(b.dataPath(destination))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, b.archiveFault(fmt.Errorf("could not restore %s: %w to create the file", name, errDeclined), "correct the restore command")
	}
	return data, err
}

// readArchive returns the content of a file in the cluster's own archive; see restoreFile.
func (b *base) readArchive(ctx context.Context, name string) ([]byte, error) {
	ctx, cancel := timectx.With(ctx, b.clock, process.FileCommandTimeout, "restore command for "+name)
	defer cancel()
	return b.restoreFile(ctx, b.archiving.Load().RestoreCommand, name, "pg_wal")
}

func (b *base) archiveFault(err error, remedy string) error {
	return &pg.FaultError{Kind: pg.ErrRestoreCommand, Path: b.cfg.DataDir, Err: err, Remedy: remedy}
}

// scratchDir holds files from the archive until they have been checked. It is relative to the data
// directory. Base backups and pg_rewind skip it because of its prefix.
const scratchDir = "pg_wal/" + host.BesidePrefix + "fetched"

// removeScratch removes scratchDir, which a killed controller may also have left behind.
func (b *base) removeScratch() error {
	if exists, err := host.Exists(b.dataPath(scratchDir)); err != nil || !exists {
		return err
	}
	return b.cfg.account.RemoveAll(b.dataPath(scratchDir))
}
