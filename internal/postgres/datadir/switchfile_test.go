package datadir

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/waltest"
	"github.com/pghad/pghad/pg"
)

func TestCompleteFirstSegments(t *testing.T) {
	t.Parallel()
	const (
		size, page = 1 << 20, 8192
		start      = pg.LSN(5 * size)
	)
	geometry := wal.Geometry{Segment: size, Page: page}
	parent := &waltest.Log{Geometry: geometry, Start: start, Timeline: 2}
	parent.Add(5 * page)
	fork := int(parent.Add(5*page).End - start)
	child := parent.Fork(2, 7)
	parent.Add(10 * page)
	child.Add(10 * page)
	for name, c := range map[string]struct{ parent, before, after int }{
		"interrupted":                {20 * page, 3*page + 4096, fork},
		"empty":                      {fork, 0, fork},
		"torn last page":             {20 * page, fork - 64, fork},
		"complete":                   {20 * page, 12 * page, 12 * page},
		"parent is incomplete":       {5 * page, 3 * page, 3 * page},
		"parent's last page is torn": {fork - 64, 12 * page, 12 * page},
	} {
		dataDir := t.TempDir()
		directory := filepath.Join(dataDir, "pg_wal")
		require.NoError(t, os.Mkdir(directory, 0o700))
		for file, content := range map[string][]byte{
			wal.HistoryName(7):          []byte(pg.History{{Timeline: 2, At: start + pg.LSN(fork), Reason: "test"}}.String()),
			geometry.FileName(2, start): fileOf(parent, c.parent, 0),
			geometry.FileName(7, start): fileOf(child, c.before, 0),
		} {
			require.NoError(t, os.WriteFile(filepath.Join(directory, file), content, 0o600))
		}
		repaired, err := CompleteFirstSegments(dataDir)
		require.NoError(t, err, name)
		require.Equal(t, c.before != c.after, len(repaired) == 1, name)
		got, err := os.ReadFile(filepath.Join(directory, geometry.FileName(7, start)))
		require.NoError(t, err)
		require.True(t, bytes.Equal(fileOf(child, c.after, 0), got), name)
	}
}
