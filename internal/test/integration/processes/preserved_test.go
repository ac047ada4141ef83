package processes_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestDamagedPrimaryStartedByHand follows docs/runbooks.md after an operator has started a primary
// that lost WAL. The cluster continues with the data of a standby, and no acknowledged row is lost.
func TestDamagedPrimaryStartedByHand(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, testbed.StoreEmbedded, 3)
	run := func(command string, args ...string) string {
		t.Helper()
		out, err := c.Command(c.waitCtx(), command, args...)
		require.NoError(t, err)
		return out
	}
	preserved := func(node string) func(stored.Cluster) bool {
		return func(now stored.Cluster) bool {
			published, _ := now.Member(node)
			return published.Preserved != ""
		}
	}

	run("maintenance", "enable", "--wait")
	c.startDamagedPrimaryByHand()

	c.awaitRecords("b to be preserved", preserved("b"))
	c.awaitRecords("c to be preserved", preserved("c"))
	run("maintenance", "disable", "--wait")
	require.Contains(t, run("list", "-o", "json"), `"preserved"`)

	require.NoError(t, c.StopAgent(c.waitCtx(), "a"))
	run("failover", "--yes", "--allow-data-loss", "--to", "b")
	require.NoError(t, c.StartNode("a"))
	for _, node := range []string{"c", "a"} {
		c.awaitRecords(node+" to be preserved", preserved(node))
		run("reinit", node, "--yes")
		require.FileExists(t, filepath.Join(onlyMatch(t, c.dataDir(node)+".discarded-*"), "PG_VERSION"))
	}
	c.awaitHealthy("b")
	c.superuser("b", "TABLE lost")
	c.startWriters()
	c.check("b")
}

// startDamagedPrimaryByHand kills the server of primary a in maintenance mode, and starts it without the
// WAL that has created the table "lost". It also stops the writers.
func (c *cluster) startDamagedPrimaryByHand() {
	t := c.t
	t.Helper()
	c.superuser("a", "CHECKPOINT")
	at, err := c.Query(c.waitCtx(), "a", "SELECT unnest(ARRAY[file_name, file_offset::text]) FROM pg_walfile_name_offset(pg_current_wal_insert_lsn() + 1)")
	require.NoError(t, err)
	c.superuser("a", "CREATE TABLE lost AS SELECT generate_series(1, 1000)")
	c.awaitWrites()
	c.stopWriters()
	require.NoError(t, c.KillPostmaster("a"))
	for _, node := range []string{"b", "c"} {
		require.Eventually(t, func() bool {
			upstream, err := c.Query(c.waitCtx(), node, "SHOW primary_conninfo")
			return err == nil && upstream[0] == ""
		}, waitTimeout, ttl/20, "%s was not disconnected", node)
	}
	offset, err := strconv.ParseInt(at[1], 10, 64)
	require.NoError(t, err)
	segment, err := os.OpenFile(filepath.Join(c.dataDir("a"), "pg_wal", at[0]), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = segment.WriteAt(make([]byte, 512), offset)
	require.NoError(t, err)
	require.NoError(t, segment.Close())
	startByHand(t, c.dataDir("a"))
}

// startByHand starts a server with pg_ctl, as the owner of its data directory.
func startByHand(t *testing.T, data string) {
	t.Helper()
	programs, err := testbed.PostgresBinDir()
	require.NoError(t, err)
	var owner syscall.Stat_t
	require.NoError(t, syscall.Stat(data, &owner))
	pgCtl := func(args ...string) ([]byte, error) {
		cmd := exec.Command(filepath.Join(programs, "pg_ctl"), append(args, "--pgdata", data)...) // also runs after the test
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid, NoSetGroups: true}}
		return cmd.CombinedOutput()
	}
	t.Cleanup(func() { _, _ = pgCtl("stop", "--mode=immediate") }) // an agent has normally stopped it
	out, err := pgCtl("start", "--log", filepath.Join(data, "by-hand.log"))
	require.NoError(t, err, "%s", out)
}

func onlyMatch(t *testing.T, pattern string) string {
	t.Helper()
	matches, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.Len(t, matches, 1)
	return matches[0]
}
