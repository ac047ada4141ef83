package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
)

// retryTime is how long a restore retries a request that the archive does not answer.
const retryTime = time.Minute

// source provides WAL and history files to a restore, both for its own searches and for the
// recovering server. It takes a file from the archive, or else from a fallback directory.
//
// The fallback is used only once the archive is verified to lack the file. A local copy may be
// incomplete, or may belong to a timeline that was abandoned.
type source struct {
	*Restore
	archive *walarchive.Reader // nil without a restore command
}

func (r *Restore) newSource(restored wal.Backup) (*source, error) {
	s := &source{Restore: r}
	if r.Backup.RestoreCommand == "" {
		return s, nil
	}
	end, err := datadir.End(r.dataPath("pg_wal"), restored.Geometry, restored.Start.LSN)
	if err != nil {
		return nil, err
	}
	s.archive = &walarchive.Reader{
		Shell:     r.Shell,
		Command:   r.Backup.RestoreCommand,
		Expected:  walarchive.FilesNear(restored.Geometry, restored.Start, end),
		Clock:     r.Clock,
		Timeout:   cmp.Or(r.Limits.Timeout, process.FileCommandTimeout),
		RetryTime: cmp.Or(r.Limits.RetryTime, retryTime),
	}
	s.archive.OnRetry = func(err error) {
		r.Logger.Warn("could not read the WAL archive; retrying", "error", err.Error())
		r.Backup.Reportf("warning: %v; retrying for up to %s", err, s.archive.RetryTime)
	}
	return s, nil
}

// unverified explains an error of the archive reader to the operator.
func (s *source) unverified(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	remedy := "repair the archive or the restore command, and try again"
	if !s.archive.HasAnswered() {
		remedy += "; only if the archive never had WAL for this backup, restore without the restore command (pghad restore --without-archive)"
	}
	return s.Shell.Fault(err, remedy)
}

// fetch implements walarchive.FetchFunc. It ignores pg_wal, which the server searches by itself.
func (s *source) fetch(ctx context.Context, name, destination string) (bool, error) {
	if s.archive != nil {
		found, err := s.archive.Fetch(ctx, name, destination)
		if err != nil {
			return false, s.unverified(ctx, err)
		}
		if found {
			return true, nil
		}
	}
	path, err := findFile(s.Backup.FallbackWALDirs, name)
	if err != nil || path == "" {
		return false, err
	}
	content, err := os.ReadFile(path) //nolint:gosec // a file in a WAL directory of this node
	if err != nil {
		return false, err
	}
	return true, s.Shell.User.WriteFile(s.dataPath(destination), content)
}

// read returns a file the way recovery finds it, or nil if it does not exist.
func (s *source) read(ctx context.Context, name string) ([]byte, error) {
	destination := walarchive.Destination("pg_wal", name)
	defer host.RemoveIfExists(s.dataPath(destination)) //nolint:errcheck // the next request removes it too
	found, err := s.fetch(ctx, name, destination)
	if err != nil {
		return nil, err
	}
	if found {
		return os.ReadFile(s.dataPath(destination))
	}
	path, err := findFile([]string{s.dataPath("pg_wal")}, name)
	if err != nil || path == "" {
		return nil, err
	}
	return os.ReadFile(path) //nolint:gosec // a file in the data directory
}

// missing returns the files for which read would return nil.
func (s *source) missing(ctx context.Context, names []string) (missing []string, err error) {
	if s.archive != nil {
		if names, err = s.archive.Missing(ctx, names); err != nil {
			return nil, s.unverified(ctx, err)
		}
	}
	local := append(slices.Clone(s.Backup.FallbackWALDirs), s.dataPath("pg_wal"))
	for _, name := range names {
		path, err := findFile(local, name)
		if err != nil {
			return nil, err
		}
		if path == "" {
			missing = append(missing, name)
		}
	}
	return missing, nil
}

// findFile returns the path of a file in the first of the directories that has it, or "".
func findFile(dirs []string, name string) (string, error) {
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		exists, err := host.Exists(path)
		if err != nil {
			return "", fmt.Errorf("could not search for WAL: %w", err)
		}
		if exists {
			return path, nil
		}
	}
	return "", nil
}
