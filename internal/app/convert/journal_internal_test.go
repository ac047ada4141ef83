package convert

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
)

// TestJournalFile verifies that the file of an earlier release opens, and that it keeps its mode.
func TestJournalFile(t *testing.T) {
	t.Parallel()
	place := setup.Place{File: filepath.Join(t.TempDir(), "pghad.yaml")}
	j, err := Load(place)
	require.NoError(t, err)
	require.Empty(t, j.Phase)

	path := filepath.Join(place.Dir(), "handover.json")
	require.NoError(t, place.WriteSystemFile(path, `{"phase": "stopping", "data_dir": "/data"}`))
	j, err = Load(place)
	require.NoError(t, err)
	require.Equal(t, &Journal{Phase: stopping, DataDir: "/data", place: place}, j)

	require.NoError(t, j.Save(Managed))
	saved, err := Load(place)
	require.NoError(t, err)
	require.Equal(t, j, saved)
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o644), info.Mode())
}
