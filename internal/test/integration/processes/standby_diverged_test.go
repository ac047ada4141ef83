package processes_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/workload"
)

// TestDivergedSite promotes a standby cluster while the original cluster keeps writing, and then
// demotes the original cluster. All its nodes must end up with the data of the new site, including
// the former primary, which was down during the demotion.
func TestDivergedSite(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	site := startStandby(c, "d", "e")
	out, err := site.Command(site.waitCtx(), "promote-cluster", "--yes")
	require.NoError(t, err, out)
	promoted := site.awaitHealthy("")
	_, err = site.Query(site.waitCtx(), promoted, "CREATE TABLE own AS SELECT generate_series(1, 1000) AS id")
	require.NoError(t, err)

	c.awaitWrites()
	c.superuser("a", "CREATE TABLE lost AS SELECT generate_series(1, 1000) AS id")
	require.NoError(t, c.KillNode("a"))
	c.awaitLeader("a")
	c.awaitWrites()
	c.stopWriters()
	c.awaitRecords("the failed node to leave the quorum", func(r stored.Cluster) bool {
		return !slices.ContainsFunc(r.Quorum.Value.D(), func(m quorum.Member) bool { return m.Node == "a" })
	})

	demote := []string{"--hosts", strings.Join(site.Addresses(), ","), "--yes"}
	out, err = c.Command(c.waitCtx(), "demote-cluster", demote...)
	require.NoError(t, err, out)
	c.awaitFollowing(2)
	require.NoError(t, c.StartNode("a"))
	c.awaitFollowing(3)
	_, err = site.Query(site.waitCtx(), promoted, "INSERT INTO own VALUES (0)")
	require.NoError(t, err)

	const content = "SELECT md5(string_agg(t::text, ',' ORDER BY t::text)) FROM "
	for _, table := range []string{"own", workload.Table} {
		want, err := site.Query(site.waitCtx(), promoted, content+table+" t")
		require.NoError(t, err)
		for _, name := range c.Names() {
			c.awaitCaughtUp(name, site, promoted)
			have, err := c.Query(c.waitCtx(), name, content+table+" t")
			require.NoError(t, err)
			require.Equal(t, want, have, "%s on %s", table, name)
		}
	}
	for _, name := range c.Names() {
		_, err := c.Query(c.waitCtx(), name, "SELECT FROM lost")
		require.ErrorContains(t, err, "does not exist", name)
		back, err := c.traces[name].Comeback()
		require.NoError(t, err)
		t.Logf("%s: %s", name, back)
	}
}
