package archive

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/pg"
)

// A survey searches less far ahead than a restore, because the cluster is down while it runs, and each
// request may open an SSH connection. It still crosses the 16 IDs that an earlier forced failover skips.
const surveyTimelines, surveySegments = 20, 2

// Survey searches the archive for WAL and timelines after a position of the local data.
func (a *Archiver) Survey(ctx context.Context, position pg.Position) (survey servercheck.ArchiveSurvey, _ error) {
	local, err := datadir.ReadBackup(a.cfg.DataDir)
	if err != nil {
		return survey, fmt.Errorf("could not identify the database system: %w", err)
	}
	reader := a.newReader(walarchive.FilesNear(local.Geometry, position, position.LSN), checkRetryTime)
	start := wal.Backup{Checkpoint: position, Geometry: local.Geometry, System: local.System}
	archive, err := wal.OpenArchive(start, 0, wal.Source{
		TimelineSearch: surveyTimelines,
		SegmentSearch:  surveySegments,
		Fetch:          func(name string) ([]byte, error) { return reader.Read(ctx, name) },
		Missing:        func(names []string) ([]string, error) { return reader.Missing(ctx, names) },
	})
	if err != nil {
		return survey, err
	}
	survey.Used = archive.Newest()
	if archive.Latest() > position.Timeline {
		survey.Latest = archive.Latest()
		return survey, nil
	}
	next, err := archive.ContinuesAfter(position.Timeline, position.LSN)
	if err != nil {
		return survey, err
	}
	if next != 0 {
		survey.Latest = position.Timeline
		return survey, nil
	}
	return survey, requireRecentWAL(ctx, reader, local.Geometry, position)
}

// requireRecentWAL returns an error unless the archive has one of the last segments up to a position.
// Only then does a missing next segment mark the end of the archive. Otherwise the WAL around the
// position may have expired, and the archive may continue much later.
func requireRecentWAL(ctx context.Context, reader *walarchive.Reader, geometry wal.Geometry, position pg.Position) error {
	const recentSegments = 3
	var names []string
	for back := range pg.LSN(recentSegments) {
		distance := min(back*pg.LSN(geometry.Segment), position.LSN)
		names = append(names, geometry.FileName(position.Timeline, position.LSN-distance))
	}
	missing, err := reader.Missing(ctx, names)
	if err == nil && len(missing) == len(names) {
		return fmt.Errorf("the archive has no WAL near %s, which may have expired there", position)
	}
	return err
}
