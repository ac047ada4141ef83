package processes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestDebianService runs PostgreSQL through Debian's service tools, which keep the configuration
// outside the data directory. The cluster starts from a server that those tools created.
// Switchover, failover and rejoin must work as they do when pghad runs the servers itself.
func TestDebianService(t *testing.T) {
	prove.Only(t, "faults")
	testbed.Need(t, "pg_ctlcluster", "apt-get install postgresql-common")
	t.Parallel()
	c := startAs(t, testbed.ClusterConfig{Service: true}, testbed.StoreEtcd, 3)

	c.command("switchover", "--to", "b", "--yes")()
	require.Equal(t, "b", c.awaitHealthy("b"))
	c.awaitWrites()

	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	c.awaitWrites()
	require.NoError(t, c.StartNode("b"))
	require.Equal(t, leader, c.awaitHealthy(leader))

	require.NoError(t, c.KillPostmaster(leader))
	c.awaitWrites()
	c.check(c.awaitHealthy(""))
}
