package processes_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestDiskRolledBack restarts a replica from an earlier disk snapshot, including its agent's state,
// while the primary is down. The commits that it acknowledged after the snapshot exist only on the
// primary, so the replica must not be elected.
func TestDiskRolledBack(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	config, err := c.ConfigFile("c")
	require.NoError(t, err)
	disk, snapshot := filepath.Dir(config), filepath.Join(t.TempDir(), "snapshot")
	require.NoError(t, c.KillNode("c"))
	require.NoError(t, copyAll(disk, snapshot))
	require.NoError(t, c.StartNode("c"))
	c.awaitHealthy("a")

	require.NoError(t, c.KillNode("b"))
	c.awaitWrites()
	later := time.Now()
	c.awaitRecords("the primary to publish a later position for c", func(r stored.Cluster) bool {
		return r.Replics.Value.Sampled.After(later)
	})
	require.NoError(t, c.KillNode("c"))
	require.NoError(t, c.KillNode("a"))
	require.NoError(t, os.RemoveAll(disk))
	require.NoError(t, copyAll(snapshot, disk))
	require.NoError(t, c.StartNode("c"))
	require.NoError(t, c.StartNode("b"))
	c.requireNoCommitsFor(4 * ttl)
	require.NoError(t, c.StartNode("a"))
	c.check(c.awaitHealthy(""))
}

// copyAll copies a directory, preserving owners, modes and links.
func copyAll(from, to string) error { return exec.Command("cp", "-a", from, to).Run() }
