package processes_test

import (
	"os"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// withoutStandby removes the configuration keys that the first released version does not support.
func (c *cluster) withoutStandby(name string) {
	c.t.Helper()
	path, err := c.ConfigFile(name)
	require.NoError(c.t, err)
	text, err := os.ReadFile(path)
	require.NoError(c.t, err)
	var settings, kept yaml.MapSlice
	require.NoError(c.t, yaml.Unmarshal(text, &settings))
	for _, item := range settings {
		if item.Key != "bootstrap_from" && item.Key != "standby_cluster" {
			kept = append(kept, item)
		}
	}
	text, err = yaml.Marshal(kept)
	require.NoError(c.t, err)
	require.NoError(c.t, os.WriteFile(path, text, 0o600))
}

// TestOldNodeInStandbyCluster verifies that a node of the first released version in a standby
// cluster neither starts its server nor changes records, even if it is the only running node.
func TestOldNodeInStandbyCluster(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	before := testbed.BuildRelease(t, released[0])
	after := program(t)
	c := start(t, "etcd", 2)
	site := startStandby(c, "d", "e")
	site.configure("standby_cluster.hosts=" + strings.Join(c.Addresses(), ","))
	site.resetTraces()

	require.NoError(t, site.StopAgent(site.waitCtx(), "e"))
	require.NoError(t, site.Install("e", before))
	require.NoError(t, site.StartNode("e"))
	<-site.AgentDone("e")
	require.Contains(t, site.LogTail("e"), "standby_cluster: unknown key")
	site.withoutStandby("e")

	require.NoError(t, site.KillNode("d"))
	site.awaitRecords("the standby leader's lease to expire", func(r stored.Cluster) bool { return !r.StandbyLeader.Held() && len(r.Members) == 0 })
	quorum, err := site.Records(site.waitCtx())
	require.NoError(t, err)
	require.NoError(t, site.StartNode("e"))
	site.awaitRecords("the old node to report why it is waiting", func(r stored.Cluster) bool {
		published, _ := r.Member("e")
		return strings.Contains(published.Why, "record of a newer format")
	})
	require.NoError(t, site.StartNode("d"))
	require.Equal(t, "d", site.awaitFollowing(1))
	now, err := site.Records(site.waitCtx())
	require.NoError(t, err)
	require.Equal(t, quorum.Quorum, now.Quorum)
	require.Zero(t, site.postmaster("e"), "the old node started its server")

	require.NoError(t, site.StopAgent(site.waitCtx(), "e"))
	require.NoError(t, site.Install("e", after))
	require.NoError(t, site.StartNode("e"))
	site.awaitFollowing(2)
	site.requireNotCopied("d", "e")
	c.check("a")
}
