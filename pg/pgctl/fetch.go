package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file connects the controller's components to package walarchive.

func (b *base) shell() walarchive.Shell {
	return walarchive.Shell{User: b.cfg.account, DataDir: b.cfg.DataDir, ArchiveCommand: b.archiving.Load().Command}
}

// newArchiveReader returns a reader that does not retry. The archive should have one of the expected files.
func (b *base) newArchiveReader(command string, expected []string) *walarchive.Reader {
	return &walarchive.Reader{
		Shell:    b.shell(),
		Command:  command,
		Expected: expected,
		Clock:    b.clock,
		Timeout:  process.FileCommandTimeout,
	}
}

// readArchive returns the content of a file in the cluster's own archive. The command writes the file
// to dir. An error does not show that the file is missing.
func (b *base) readArchive(ctx context.Context, name, dir string) ([]byte, error) {
	ctx, cancel := timectx.With(ctx, b.clock, process.FileCommandTimeout, "restore command for "+name)
	defer cancel()
	data, err := b.shell().Read(ctx, b.archiving.Load().RestoreCommand, name, dir)
	if err != nil && context.Cause(ctx) == nil {
		return nil, b.archiveFault(fmt.Errorf("could not restore %s: %w", name, err), "check the archive and the restore command")
	}
	return data, err
}

// peekArchive is readArchive for callers that may run at the same time as others.
func (b *base) peekArchive(ctx context.Context, name string) (data []byte, err error) {
	err = b.shell().WithScratch(func(dir string) error {
		data, err = b.readArchive(ctx, name, dir)
		return err
	})
	return data, err
}

var errArchiveDiffers = errors.New("the archived file has different content")

func identical(_ string, archived, local []byte) bool { return bytes.Equal(archived, local) }

// compareArchived returns nil if the archive has a file that matches the one in pg_wal.
func (b *base) compareArchived(ctx context.Context, name string, matches func(name string, archived, local []byte) bool) error {
	archived, err := b.peekArchive(ctx, name)
	if err != nil {
		return err
	}
	local, err := os.ReadFile(b.dataPath("pg_wal", name))
	if err == nil && !matches(name, archived, local) {
		return errArchiveDiffers
	}
	return err
}

func (b *base) archiveFault(err error, remedy string) error {
	return &pg.FaultError{Kind: pg.ErrRestoreCommand, Path: b.cfg.DataDir, Err: err, Remedy: remedy}
}

// scratchDir holds files from the archive until they have been checked. It is relative to the data
// directory.
const scratchDir = walarchive.ScratchPrefix

// removeScratch removes scratchDir and the directories of single requests, which a killed process may
// also have left behind.
func (b *base) removeScratch() error {
	dirs, err := filepath.Glob(datadir.EscapeGlob(b.dataPath(scratchDir)) + "*")
	for _, dir := range dirs {
		err = errors.Join(err, b.cfg.account.RemoveAll(dir))
	}
	return err
}
