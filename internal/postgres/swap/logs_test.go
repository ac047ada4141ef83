package swap

import (
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnlistedLogsDoNotCountAsSaved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	saved := filepath.Join(dir, "saved")
	d := New(Config{}, nil)

	require.ErrorIs(t, d.linkFiles(saved, filepath.Join(dir, "missing")), fs.ErrNotExist)
	require.NoDirExists(t, saved, "UnlinkLogs would delete the originals")
}
