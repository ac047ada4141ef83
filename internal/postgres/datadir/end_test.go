package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

func TestEndOfUnreadableWAL(t *testing.T) {
	t.Parallel()
	const start, end = pg.LSN(0x200028), pg.LSN(0x2000A0)
	directory, geometry := t.TempDir(), wal.Geometry{Segment: logSegment, Page: 8 << 10}
	position := pg.Position{Timeline: writeShutdown(t, directory, start, 88, nil).Timeline, LSN: end}
	path := filepath.Join(directory, geometry.FileName(position.Timeline, start))

	// A directory can be opened like a file, but reading it fails.
	_, err := Fingerprint(directory, position)
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(filepath.Join(directory, wal.HistoryName(position.Timeline)), 0o700))
	_, err = Fingerprint(directory, position)
	require.True(t, isIOError(err), err)
	_, err = End(directory, geometry, start)
	require.True(t, isIOError(err), err)
	require.NoError(t, os.Remove(filepath.Join(directory, wal.HistoryName(position.Timeline))))

	require.NoError(t, os.Truncate(path, 512))
	found, err := End(directory, geometry, start)
	require.NoError(t, err)
	require.Equal(t, end, found, "a truncated file is read as if it were padded")

	require.NoError(t, os.Remove(path))
	require.NoError(t, os.Mkdir(path, 0o700))
	_, err = End(directory, geometry, start)
	require.True(t, isIOError(err), err)
	_, err = TimelineOf(directory, geometry, end)
	require.True(t, isIOError(err), err)
}
