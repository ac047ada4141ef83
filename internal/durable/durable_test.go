package durable_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/durable"
)

func TestFailedWriteKeepsOldFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	require.NoError(t, durable.WriteFile(path, []byte("first")))
	require.NoError(t, durable.WriteFile(path, []byte("second")))
	require.ErrorIs(t, durable.Create(path, nil), fs.ErrExist)

	var failed *fs.PathError
	require.ErrorAs(t, durable.WriteFile(path, []byte("third"), (*os.File).Close), &failed)
	require.Equal(t, path, failed.Path)
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "second", string(data))

	require.NoError(t, durable.Remove(path))
	require.NoError(t, durable.Remove(path))
	require.NoError(t, os.Remove(dir), "no temporary file may remain")
}

// TestFailedRenameHasAStableMessage matters to callers that log an error only when it changes.
func TestFailedRenameHasAStableMessage(t *testing.T) {
	t.Parallel()
	path := t.TempDir() // a file cannot replace a directory
	err := durable.WriteFile(path, nil)
	require.ErrorIs(t, err, fs.ErrExist)
	require.EqualError(t, durable.WriteFile(path, nil), err.Error())
}

func TestAbandonedFilesAreRemoved(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "state.json")
	// leave recreates the temporary file of a write, as if the process had been killed.
	leave := func() (temporary string) {
		require.NoError(t, durable.WriteFile(path, nil, func(file *os.File) error {
			temporary = file.Name()
			return nil
		}))
		require.NoError(t, durable.Create(temporary, nil))
		return temporary
	}
	abandoned := leave()
	inProgress := leave()
	backup := filepath.Join(filepath.Dir(path), ".state.json-backup")
	require.NoError(t, durable.Create(backup, nil))
	for _, old := range []string{abandoned, backup} {
		require.NoError(t, os.Chtimes(old, time.Time{}, time.Now().Add(-time.Hour)))
	}

	require.NoError(t, durable.WriteFile(path, nil))
	require.NoFileExists(t, abandoned)
	require.FileExists(t, inProgress)
	require.FileExists(t, backup)
}
