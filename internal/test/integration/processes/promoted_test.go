package processes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestPromotedByHand manually promotes a replica whose agent is dead and writes to it, which gives
// it the newest timeline. That node must not be elected when the primary fails, and it rejoins once
// its diverged changes are discarded.
func TestPromotedByHand(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	require.NoError(t, c.KillAgent("b"))
	c.superuser("b", "SELECT pg_promote()")
	c.superuser("b", "SET synchronous_commit = local; CREATE TABLE by_hand AS SELECT generate_series(1, 100000)")
	c.awaitWrites()
	require.NoError(t, c.KillNode("a"))
	require.NoError(t, c.StartNode("b"))
	c.awaitRecords("a new incarnation of b", func(r stored.Cluster) bool {
		b, ok := r.Member("b")
		return ok && !r.Quorum.Value.InD(quorum.Member{Node: "b", Incarnation: b.Incarnation})
	})
	require.NoError(t, c.StartNode("a"))
	leader := c.awaitHealthy("")
	require.NotEqual(t, "b", leader)
	c.check(leader)
	rows, err := c.Query(c.waitCtx(), "b", "SELECT count(*) FROM pg_class WHERE relname = 'by_hand'")
	require.NoError(t, err)
	require.Equal(t, []string{"0"}, rows)
}
