package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
)

// Shell returns the runner for archive and restore commands.
func (a *Archiver) Shell() walarchive.Shell {
	return walarchive.Shell{User: a.cfg.User, DataDir: a.cfg.DataDir, ArchiveCommand: a.Settings().Command}
}

// newReader returns a reader for an archive that should have one of the expected files.
func (a *Archiver) newReader(expected []string, retryTime time.Duration) *walarchive.Reader {
	return &walarchive.Reader{
		Shell:     a.Shell(),
		Command:   a.Settings().RestoreCommand,
		Expected:  expected,
		Clock:     a.cfg.Clock,
		Timeout:   process.FileCommandTimeout,
		RetryTime: retryTime,
	}
}

// Read returns the content of a file in the cluster's own archive. The command writes the file
// to dir. An error does not show that the file is missing.
func (a *Archiver) Read(ctx context.Context, name, dir string) ([]byte, error) {
	ctx, cancel := timectx.With(ctx, a.cfg.Clock, process.FileCommandTimeout, "restore command for "+name)
	defer cancel()
	data, err := a.Shell().Read(ctx, a.Settings().RestoreCommand, name, dir)
	if err != nil && context.Cause(ctx) == nil {
		return nil, a.Shell().Fault(fmt.Errorf("could not restore %s: %w", name, err), "check the archive and the restore command")
	}
	return data, err
}

// peek is Read for callers that may run at the same time as others.
func (a *Archiver) peek(ctx context.Context, name string) (data []byte, err error) {
	err = a.Shell().WithScratch(func(dir string) error {
		data, err = a.Read(ctx, name, dir)
		return err
	})
	return data, err
}

var errDiffers = errors.New("the archived file has different content")

func identical(_ string, archived, local []byte) bool { return bytes.Equal(archived, local) }

// compareArchived returns nil if the archive has a file that matches the one in pg_wal.
func (a *Archiver) compareArchived(ctx context.Context, name string, matches func(name string, archived, local []byte) bool) error {
	archived, err := a.peek(ctx, name)
	if err != nil {
		return err
	}
	local, err := os.ReadFile(a.walPath(name))
	if err == nil && !matches(name, archived, local) {
		return errDiffers
	}
	return err
}
