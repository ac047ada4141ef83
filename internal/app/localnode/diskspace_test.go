package localnode

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestLowSpaceWarnings(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Postgres: config.Postgres{DataDir: "/data", StateDir: "/state"}}
	for _, c := range []struct {
		free, size uint64 // in GB
		warnings   int
	}{{9, 100, 1}, {11, 100, 0}, {19, 1000, 1}, {21, 1000, 0}} {
		space := func(string) (uint64, uint64, error) { return c.free << 30, c.size << 30, nil }
		require.Len(t, LowSpaceWarnings(cfg, space), c.warnings, "%+v", c)
	}
	warnings := LowSpaceWarnings(cfg, func(dir string) (uint64, uint64, error) {
		if dir != "/data/pg_wal" {
			return 0, 0, fs.ErrNotExist
		}
		return 0, 1 << 30, nil
	})
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0], "/data/pg_wal")
}
