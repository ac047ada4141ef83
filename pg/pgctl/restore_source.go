package pgctl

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
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/pg"
)

// restoreRetryTime is how long a restore retries a request that the archive does not answer.
const restoreRetryTime = time.Minute

// restoreLimits lets tests shorten a restore. Zero values select the defaults.
type restoreLimits struct {
	lookahead          uint16 // the number of files that each search requests in advance
	timeout, retryTime time.Duration
}

// recoverySource provides WAL and history files to a restore, both for its own searches and for the
// recovering server. It takes a file from the archive, or else from a fallback directory.
//
// The fallback is used only once the archive is verified to lack the file. A local copy may be
// incomplete, or may belong to a timeline that was abandoned.
type recoverySource struct {
	*base
	archive  *walarchive.Reader // nil without a restore command
	fallback []string
}

func (f *bootstrapper) newRecoverySource(backup pitr.Backup, restored wal.Backup) (*recoverySource, error) {
	s := &recoverySource{base: f.base, fallback: backup.FallbackWALDirs}
	if backup.RestoreCommand == "" {
		return s, nil
	}
	end, err := datadir.End(f.dataPath("pg_wal"), restored.Geometry, restored.Start.LSN)
	if err != nil {
		return nil, err
	}
	s.archive = f.newArchiveReader(backup.RestoreCommand, filesNear(restored.Geometry, restored.Start, end))
	s.archive.Timeout = cmp.Or(f.cfg.restoreLimits.timeout, s.archive.Timeout)
	s.archive.RetryTime = cmp.Or(f.cfg.restoreLimits.retryTime, restoreRetryTime)
	s.archive.OnRetry = func(err error) {
		f.log.Warn("could not read the WAL archive; retrying", "error", err.Error())
		backup.Reportf("warning: %v; retrying for up to %s", err, s.archive.RetryTime)
	}
	return s, nil
}

// filesNear returns files that an archive probably has if it belongs to a server whose WAL extends
// from a start position to an end position.
func filesNear(geometry wal.Geometry, start pg.Position, end pg.LSN) (names []string) {
	size := pg.LSN(geometry.Segment)
	for _, at := range []pg.LSN{start.LSN, end, end + size, start.LSN - min(start.LSN, size)} {
		if name := geometry.FileName(start.Timeline, at); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if start.Timeline > 1 {
		names = append(names, wal.HistoryName(start.Timeline))
	}
	return names
}

// unverified explains an error of the archive reader to the operator.
func (s *recoverySource) unverified(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	remedy := "repair the archive or the restore command, and try again"
	if !s.archive.HasAnswered() {
		remedy += "; only if the archive never had WAL for this backup, restore without the restore command (pghad restore --without-archive)"
	}
	return s.archiveFault(err, remedy)
}

// fetch implements walarchive.FetchFunc. It ignores pg_wal, which the server searches by itself.
func (s *recoverySource) fetch(ctx context.Context, name, destination string) (bool, error) {
	if s.archive != nil {
		found, err := s.archive.Fetch(ctx, name, destination)
		if err != nil {
			return false, s.unverified(ctx, err)
		}
		if found {
			return true, nil
		}
	}
	path, err := findFile(s.fallback, name)
	if err != nil || path == "" {
		return false, err
	}
	content, err := os.ReadFile(path) //nolint:gosec // a file in a WAL directory of this node
	if err != nil {
		return false, err
	}
	return true, s.cfg.account.WriteFile(s.dataPath(destination), content)
}

// read returns a file the way recovery finds it, or nil if it does not exist.
func (s *recoverySource) read(ctx context.Context, name string) ([]byte, error) {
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
func (s *recoverySource) missing(ctx context.Context, names []string) (missing []string, err error) {
	if s.archive != nil {
		if names, err = s.archive.Missing(ctx, names); err != nil {
			return nil, s.unverified(ctx, err)
		}
	}
	local := append(slices.Clone(s.fallback), s.dataPath("pg_wal"))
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
