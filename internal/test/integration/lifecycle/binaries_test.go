package lifecycle_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestEmptyReplicaStartsFirst starts a replica that has lost its data while the store is down, on a
// host that also has a newer PostgreSQL. The replica must change to the cluster's binaries by itself.
func TestEmptyReplicaStartsFirst(t *testing.T) {
	prove.Only(t, "lifecycle")
	if testbed.Delegate(t) {
		return
	}
	c := newCluster(t, newContainers(t, newImage(t, ""), 0), 0)
	c.layout = layoutServers
	c.create()
	c.installPostgres(c.major + 1)
	replica := c.pick(c.primary())
	c.stop(c.primaryLast()...)
	c.must(replica, "sh", "-ec", `rm -rf "$0" "$1"/*`, dataDir, tablespaceDir)

	c.must(replica, "systemctl", "start", "--no-block", "pghad")
	c.until("the replica has chosen its binaries", func() error {
		_, err := c.try(replica, "sh", "-c", `journalctl _SYSTEMD_INVOCATION_ID="$(systemctl show --value -p InvocationID pghad)" | grep -q 'starting node'`)
		return err
	})
	c.start(c.others(replica)...)
	c.verify()
	log, err := replica.log(t.Context())
	require.NoError(t, err)
	require.Contains(t, string(log), "restarting the node with the binaries")
}
