package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/datadir"
)

func TestHasUnlogged(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]bool{
		"base/5/16384":                                 false,
		"base/5/pg_internal.init":                      false,
		"base/5/16384_init":                            true,
		"pg_tblspc/16390/PG_15_202209061/5/16391_init": true,
	} {
		dataDir := filepath.Join(t.TempDir(), "data[1]")
		path := filepath.Join(dataDir, file)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
		found, err := datadir.HasUnlogged(dataDir)
		require.NoError(t, err)
		require.Equal(t, want, found, file)
	}
}
