package datadir

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/wal"
)

func TestCompleteFirstSegments(t *testing.T) {
	t.Parallel()
	const (
		size, page = 1 << 20, 8192
		start      = pg.LSN(5 * size)
		fork       = 10*page + 104
	)
	geometry := wal.Geometry{Segment: size, Page: page}
	// segment returns a file that ends at the given offset. Its WAL after the switch point consists of tail.
	segment := func(end int, tail byte) []byte {
		data := append(bytes.Repeat([]byte{'w'}, fork), bytes.Repeat([]byte{tail}, size-fork)...)
		for at := 0; at < size; at += page {
			binary.NativeEndian.PutUint16(data[at:], 0xD110)
			binary.NativeEndian.PutUint64(data[at+8:], uint64(start)+uint64(at))
		}
		binary.NativeEndian.PutUint32(data[segmentSizeAt:], size)
		binary.NativeEndian.PutUint32(data[pageSizeAt:], page)
		clear(data[end:])
		return data
	}
	for name, c := range map[string]struct{ parent, before, after int }{
		"interrupted":          {20 * page, 3*page + 4096, fork},
		"empty":                {fork, 0, fork},
		"complete":             {20 * page, 12 * page, 12 * page},
		"parent is incomplete": {5 * page, 3 * page, 3 * page},
	} {
		dataDir := t.TempDir()
		directory := filepath.Join(dataDir, "pg_wal")
		require.NoError(t, os.Mkdir(directory, 0o700))
		for file, content := range map[string][]byte{
			wal.HistoryName(7):          []byte(pg.History{{Timeline: 2, At: start + fork, Reason: "test"}}.String()),
			geometry.FileName(2, start): segment(c.parent, 'o'),
			geometry.FileName(7, start): segment(c.before, 'n'),
		} {
			require.NoError(t, os.WriteFile(filepath.Join(directory, file), content, 0o600))
		}
		repaired, err := CompleteFirstSegments(dataDir)
		require.NoError(t, err, name)
		require.Equal(t, c.before != c.after, len(repaired) == 1, name)
		got, err := os.ReadFile(filepath.Join(directory, geometry.FileName(7, start)))
		require.NoError(t, err)
		require.True(t, bytes.Equal(segment(c.after, 'n'), got), name)
	}
}
