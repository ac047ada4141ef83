package processes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestReplicaOutlivesItsSlot verifies that a replica catches up from the archive, and is re-cloned
// only if the archive lacks the WAL.
func TestReplicaOutlivesItsSlot(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startAs(t, testbed.ClusterConfig{}, "etcd", 3)
	archive := filepath.Join(testbed.Dir(t), "wal")
	require.NoError(t, c.makeDir(archive))
	c.configureAll(fmt.Sprintf("postgres: {archive: {command: 'test ! -f %[1]s && cp %%p %[1]s'}}\nbackup: {restore_command: 'cp %[1]s %%p'}", archive+"/%f"))
	leader := c.awaitHealthy("")
	for _, statement := range []string{"ALTER SYSTEM SET wal_keep_size = 0", "ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'", "SELECT pg_reload_conf()"} {
		c.superuser(leader, statement)
	}
	replica := c.others(leader)[0]
	file := func(node string, path ...string) string {
		return filepath.Join(append([]string{filepath.Dir(c.configFile(node)), "data"}, path...)...)
	}
	switchWAL := func() string {
		c.superuser(leader, "SELECT txid_current()")
		rows, err := c.Query(c.waitCtx(), leader, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
		require.NoError(t, err)
		return rows[0]
	}
	for _, gap := range []bool{false, true} {
		before, err := os.Stat(file(replica, "PG_VERSION"))
		require.NoError(t, err)
		require.NoError(t, c.StopAgent(c.waitCtx(), replica))
		switchWAL()
		needed := switchWAL()
		for ctx := c.waitCtx(); err == nil; _, err = os.Stat(file(leader, "pg_wal", needed)) {
			require.NoError(t, ctx.Err(), "the primary has not removed %s", needed)
			switchWAL()
			c.superuser(leader, "SELECT pg_sleep(1)")
			c.superuser(leader, "CHECKPOINT")
		}
		if gap {
			require.NoError(t, os.Remove(filepath.Join(archive, needed)))
		}
		require.NoError(t, c.StartNode(replica))
		c.awaitHealthy(leader)
		after, err := os.Stat(file(replica, "PG_VERSION"))
		require.NoError(t, err)
		require.Equal(t, gap, !os.SameFile(before, after), "whether the replica was re-cloned")
	}
}
