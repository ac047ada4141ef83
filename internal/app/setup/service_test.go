package setup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnregisterOlder(t *testing.T) {
	t.Parallel()
	configDir, dataDir := t.TempDir(), filepath.Join(t.TempDir(), "main") // A node that is being cloned has no data.
	for server, dir := range map[string]string{"15/main": dataDir, "15/other": dataDir + "2", "17/main": dataDir} {
		require.NoError(t, os.MkdirAll(filepath.Join(configDir, server), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(configDir, server, "postgresql.conf"), []byte("data_directory = '"+dir+"'\n"), 0o600))
	}
	for _, step := range []struct {
		major int
		left  []string
	}{{0, []string{"15/main", "15/other", "17/main"}}, {15, []string{"15/main", "15/other", "17/main"}}, {17, []string{"15/other", "17/main"}}, {17, []string{"15/other", "17/main"}}} {
		_, err := UnregisterOlder(configDir, dataDir, step.major)
		require.NoError(t, err)
		require.Equal(t, step.left, debianServers(configDir), "version %d", step.major)
	}
}
