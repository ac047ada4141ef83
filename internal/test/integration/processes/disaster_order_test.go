package processes_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/test/prove"
)

// loseHosts archives all WAL, and leaves only the configuration of the stopped nodes.
func (c *initCluster) loseHosts() {
	c.t.Helper()
	segment := c.sql("SELECT pg_walfile_name(pg_switch_wal())")
	c.until("the WAL to be archived", func() error {
		_, err := os.Stat(filepath.Join(c.backup, "wal", segment))
		return err
	})
	c.Kill(initNodes...)
	for _, node := range initNodes {
		for _, path := range append(c.retired(node), c.Data(node), c.Data(node)+".pghad", c.Data(node)+".etcd") {
			require.NoError(c.t, os.RemoveAll(path))
		}
	}
}

// awaitNoBootstrap waits until n1, which has "bootstrap: true", has read the empty store and decided
// to wait.
func (c *initCluster) awaitNoBootstrap() {
	c.t.Helper()
	waiting := role.Decide(role.View{Data: role.DataNone})
	c.awaitList("n1", "n1 to wait", func(v view.View) bool {
		require.Empty(c.t, v.SystemID, "an empty cluster was created")
		for _, node := range v.Nodes {
			if node.Name == "n1" && node.Why == waiting.Why {
				return true
			}
		}
		return false
	})
}

// TestDisasterInAnyOrder verifies that the saved files of the first node create no empty cluster,
// and that a restore on another node takes effect although that node starts last.
func TestDisasterInAnyOrder(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.79.18")
	require.NoFileExists(t, setup.PermitFile(c.Data("n1")+".pghad"))
	finish := func() {
		c.Start("n2")
		c.Must("n3", "restore", "--finish", "--yes") // waits for the restore to take effect
		c.await("SELECT sum(i) FROM t", "1")
		c.startAll()
	}

	t.Log("the hosts boot before the restore")
	c.loseHosts()
	c.Start(initNodes...)
	c.awaitNoBootstrap()
	c.stopAll(initNodes...)
	c.Must("n2", "restore", "--yes", "--latest")
	c.Start("n1", "n3")
	c.awaitNoBootstrap()
	finish()

	t.Log("the store is repaired without the restored node")
	c.loseHosts()
	c.Must("n2", "restore", "--yes", "--latest")
	c.Start("n1", "n3")
	c.until("the store to be repaired", func() error {
		_, err := c.Run("n1", "store", "repair", "--yes")
		return err
	})
	c.awaitNoBootstrap()
	finish()

	t.Log("the operator asks for a new cluster")
	c.loseHosts()
	require.NoError(t, c.Account.MakeDir(c.Data("n1")+".pghad"))
	require.NoError(t, os.WriteFile(setup.PermitFile(c.Data("n1")+".pghad"), nil, 0o600))
	c.startAll(initNodes...)
}
