package setup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// TestMayBootstrap verifies that the files from init create a cluster only with the permit, and that
// other configurations need none.
func TestMayBootstrap(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"embedded", "consul"} {
		here := place(t)
		_, _, err := New(clusterOf(t, three, store), Options{Place: here, Now: time.Now()})
		require.NoError(t, err)
		load := func(env ...string) *config.Config {
			cfg, err := config.Load(config.Options{File: here.File, Env: env})
			require.NoError(t, err)
			return cfg
		}
		cfg := load()
		require.False(t, MayBootstrap(cfg), "the saved files alone")
		require.True(t, MayBootstrap(load("PGHAD_CLUSTER=other")), "another cluster that borrows the CA")
		handWritten := *cfg
		handWritten.API.TLS.CAFile, handWritten.DCS.TLS.CAFile = "", ""
		require.True(t, MayBootstrap(&handWritten))
		unreadable := handWritten
		unreadable.API.TLS.CAFile = t.TempDir() // Even root cannot read a directory as a file.
		require.False(t, MayBootstrap(&unreadable), "it may be the CA from init")

		undo, err := WritePermit(cfg.Postgres.StateDir)
		require.NoError(t, err)
		require.True(t, MayBootstrap(cfg))
		require.True(t, MayBootstrap(load("PGHAD_POSTGRES_STATE_DIR="+filepath.Join(t.TempDir(), "moved"))))
		require.False(t, MayBootstrap(load("PGHAD_BOOTSTRAP=false")))

		undo()
		require.False(t, MayBootstrap(cfg))
		require.NoDirExists(t, cfg.Postgres.StateDir)
	}
}

func TestUndoOfPermitKeepsExistingDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	undo, err := WritePermit(dir)
	require.NoError(t, err)
	undo()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}
