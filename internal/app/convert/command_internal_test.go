package convert

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
)

// newCommand returns a command whose state directory exists, and the path of its journal.
func newCommand(t *testing.T) (c *Command, journalFile string) {
	t.Helper()
	place := setup.Place{File: filepath.Join(t.TempDir(), "pghad.yaml")}
	require.NoError(t, os.Mkdir(place.Dir(), 0o700))
	journal, err := Load(place)
	require.NoError(t, err)
	journal.DataDir = filepath.Join(t.TempDir(), "data")
	journal.StateDir = t.TempDir()
	c = &Command{Installer: &setup.Installer{Place: place}, Options: setup.Options{Place: place}, journal: journal}
	return c, filepath.Join(place.Dir(), "handover.json")
}

func TestConversionCreatesNothingWithoutItsJournal(t *testing.T) {
	t.Parallel()
	c, journalFile := newCommand(t)
	require.NoError(t, os.MkdirAll(filepath.Join(journalFile, "obstacle"), 0o700))

	require.Error(t, c.configure(t.Context(), &Plan{}))
	require.NoDirExists(t, c.journal.DataDir+".etcd")
	require.NoFileExists(t, filepath.Join(c.journal.StateDir, statedir.HoldFile))
}

func TestConversionWritesNoHoldFileWithoutItsDirectories(t *testing.T) {
	c, journalFile := newCommand(t) // Not parallel, because MakeDirs changes the umask.
	obstacle := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
	c.journal.DataDir = filepath.Join(obstacle, "data")

	require.Error(t, c.configure(t.Context(), &Plan{}))
	require.FileExists(t, journalFile)
	require.NoFileExists(t, filepath.Join(c.journal.StateDir, statedir.HoldFile))
}
