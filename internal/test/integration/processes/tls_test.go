package processes_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestReplicationTLS verifies streaming, cloning, switchover and rewind between servers that
// require client certificates. The replication role must be rejected without TLS or without a
// certificate.
func TestReplicationTLS(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	c := startAs(t, testbed.ClusterConfig{TLS: true}, testbed.StoreEtcd, 3)
	streams, err := c.Query(c.waitCtx(), "a", "SELECT count(*) FILTER (WHERE ssl) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE state = 'streaming'")
	require.NoError(t, err)
	require.Equal(t, []string{"2"}, streams)
	require.ErrorContains(t, c.DialReplication(c.waitCtx(), "a", false), "no encryption")
	require.ErrorContains(t, c.DialReplication(c.waitCtx(), "a", true), "certificate")

	c.command("switchover", "--to", "b", "--yes")()
	require.Equal(t, "b", c.awaitHealthy("b"))
	c.awaitWrites()

	// Kill b while it has a commit that no other node has.
	senders, err := c.Query(c.waitCtx(), "b", "SELECT pid FROM pg_stat_replication")
	require.NoError(t, err)
	for _, pid := range senders {
		sender, err := c.Backend("b", pid)
		require.NoError(t, err)
		require.NoError(t, sender.Signal(syscall.SIGSTOP))
	}
	c.superuser("b", "SET synchronous_commit = 'local'; CREATE TABLE lost ()")
	traces, err := c.Traces("b")
	require.NoError(t, err)
	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	c.awaitWrites()
	require.NoError(t, c.StartNode("b"))
	require.Equal(t, leader, c.awaitHealthy(leader))
	back, err := traces.Comeback()
	require.NoError(t, err)
	require.Contains(t, back.Steps, "rewind")
	require.NotContains(t, back.Steps, "clone")
	c.check(leader)
}
