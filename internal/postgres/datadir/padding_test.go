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

func TestCompletePadding(t *testing.T) {
	t.Parallel()
	geometry := wal.Geometry{Segment: 4 << 20, Page: 8 << 10}
	for name, add := range map[string]func(*waltest.Log) wal.Record{
		"alignment":                  func(log *waltest.Log) wal.Record { return log.Add(1001) },
		"alignment of a long record": func(log *waltest.Log) wal.Record { return log.Add(3<<20 + 1) },
		"segment switch":             (*waltest.Log).Switch,
	} {
		log, directory := &waltest.Log{Geometry: geometry, Start: 4 << 20, Timeline: 1}, t.TempDir()
		log.Add(100)
		last, path := add(log), filepath.Join(directory, geometry.FileName(1, log.Start))
		require.NoError(t, os.WriteFile(path, fileOf(log, int(last.DataEnd-log.Start), 0xA5), 0o600))
		require.NoError(t, CompletePadding(directory, pg.Position{Timeline: 1, LSN: last.End}), name)
		got, err := os.ReadFile(path)
		require.NoError(t, err)
		require.True(t, bytes.Equal(fileOf(log, int(last.End-log.Start), 0xA5), got), name)
	}
}
