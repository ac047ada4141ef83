package processes_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestMoveToAnotherStore follows the procedure in docs/store.md while clients write.
func TestMoveToAnotherStore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startAs(t, testbed.ClusterConfig{}, testbed.StoreEtcd, 3)
	_, err := c.Command(c.waitCtx(), "edit-config", "--set", "postgres.parameters.work_mem=8MB", "--yes", "--wait")
	require.NoError(t, err)
	c.awaitHealthy("a")
	next := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreEtcd, Servers: 1})

	_, err = c.Command(c.waitCtx(), "maintenance", "enable", "--wait")
	require.NoError(t, err)
	edited := 0
	require.NoError(t, filepath.WalkDir(filepath.Dir(c.path), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) != ".yaml" {
			return err
		}
		text, err := os.ReadFile(path)
		if err == nil && strings.Contains(string(text), c.store.Endpoints[0]) {
			edited++
			err = os.WriteFile(path, []byte(strings.ReplaceAll(string(text), c.store.Endpoints[0], next.Endpoints[0])), 0o600)
		}
		return err
	}))
	require.Equal(t, 3, edited)
	for _, name := range []string{"b", "c", "a"} {
		require.NoError(t, c.StopAgent(c.waitCtx(), name))
		require.NoError(t, c.StartNode(name))
	}
	require.NoError(t, c.CloseClient())
	c.store.Endpoints = next.Endpoints
	for ctx := c.waitCtx(); ; { // retry until each node has published its state to the new store
		if _, err = c.Command(ctx, "rebuild-records", "--yes"); err == nil {
			break
		}
		require.NoError(t, ctx.Err(), "%v", err)
	}
	_, err = c.Command(c.waitCtx(), "maintenance", "disable", "--wait")
	require.NoError(t, err)
	c.awaitHealthy("a")
	record, err := c.Command(c.waitCtx(), "show-config", "--record")
	require.NoError(t, err)
	require.Contains(t, record, "work_mem: 8MB")
	for _, name := range c.Names() {
		now, err := c.Postmaster(name)
		require.NoError(t, err)
		require.Equal(t, c.servers[name], now, "PostgreSQL on %s was restarted", name)
	}
	c.check("a")
}
