package processes_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// moveTo switches over to the given node. It retries, because a switchover can time out on a busy
// host.
func (c *cluster) moveTo(name string) {
	c.t.Helper()
	for ctx := c.waitCtx(); c.awaitHealthy("") != name; {
		require.NoError(c.t, ctx.Err(), "%s did not become the primary", name)
		c.command("switchover", "--to", name, "--yes")()
	}
}

// awaitRebuilt waits until the history shows that the records were rebuilt for the nth time.
func (c *cluster) awaitRebuilt(nth int) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		out, err := c.Command(c.waitCtx(), "history", "-o", "json")
		return err == nil && strings.Count(out, string(stored.CauseRebuilt)) >= nth
	}, waitTimeout, 100*time.Millisecond, "the records were not rebuilt")
}

// TestStoreRestoredAndEmptied restores the store, within one lease period, to its state before a
// switchover. The restored `leader` record belongs to a session that the former leader still
// renews. Later the test restarts the store without any data. In both cases the nodes must ignore
// the stale store, and the cluster must continue once the primary has rebuilt the records.
func TestStoreRestoredAndEmptied(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	store := c.store.Members()[0]
	backup := filepath.Join(t.TempDir(), "backup")
	require.NoError(t, store.Stop())
	require.NoError(t, store.CopyData(backup))
	require.NoError(t, store.Start(c.waitCtx()))
	c.awaitHealthy("a")
	c.moveTo("b")

	t.Log("restored")
	require.NoError(t, store.Stop())
	require.NoError(t, store.ReplaceData(backup))
	require.NoError(t, store.Start(c.waitCtx()))
	c.awaitRebuilt(1)
	leader := c.awaitHealthy("")

	t.Log("empty the store after an outage during which the primary relies on promises")
	postmaster := c.postmaster(leader)
	require.NoError(t, store.Kill())
	require.Never(t, func() bool { return c.postmaster(leader) != postmaster }, ttl+ttl/5, ttl/50, "the primary was stopped")
	require.NoError(t, store.ReplaceData(""))
	require.NoError(t, store.Start(c.waitCtx()))
	c.awaitRebuilt(2)
	leader = c.awaitHealthy("")
	c.requireNotCopied("a", "c") // b may have lost leadership in the restore and have unreplicated WAL
	c.check(leader)
}
