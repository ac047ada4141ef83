package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
)

// newTestConversion returns a conversion whose state directory exists, and the path of its journal.
func newTestConversion(t *testing.T) (c *conversion, journalFile string) {
	t.Helper()
	place := setup.Place{File: filepath.Join(t.TempDir(), "pghad.yaml")}
	require.NoError(t, os.Mkdir(place.Dir(), 0o700))
	journal, err := convert.Load(place)
	require.NoError(t, err)
	journal.DataDir = filepath.Join(t.TempDir(), "data")
	journal.StateDir = t.TempDir()
	c = &conversion{app: &app{}, options: setup.Options{Place: place}, journal: journal}
	return c, filepath.Join(place.Dir(), "handover.json")
}

func TestConversionCreatesNothingWithoutItsJournal(t *testing.T) {
	t.Parallel()
	c, journalFile := newTestConversion(t)
	require.NoError(t, os.MkdirAll(filepath.Join(journalFile, "obstacle"), 0o700))

	require.Error(t, c.configure(t.Context(), &convert.Plan{}))
	require.NoDirExists(t, c.journal.DataDir+".etcd")
	require.NoFileExists(t, filepath.Join(c.journal.StateDir, statedir.HoldFile))
}

func TestConversionWritesNoHoldFileWithoutItsDirectories(t *testing.T) {
	c, journalFile := newTestConversion(t) // Not parallel, because MakeDirs changes the umask.
	obstacle := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
	c.journal.DataDir = filepath.Join(obstacle, "data")

	require.Error(t, c.configure(t.Context(), &convert.Plan{}))
	require.FileExists(t, journalFile)
	require.NoFileExists(t, filepath.Join(c.journal.StateDir, statedir.HoldFile))
}
