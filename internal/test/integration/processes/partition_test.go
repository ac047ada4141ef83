package processes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// partition is a cluster in which every node and every store server has its own simulated host.
type partition struct {
	*cluster

	network *testbed.Net
}

func startPartition(t *testing.T, kind string) *partition {
	t.Helper()
	p := &partition{network: testbed.StartNet(t)}
	p.cluster = startOn(t, p.network, kind, 3)
	return p
}

func (p *partition) cut(cuts ...testbed.Cut) (heal func()) {
	p.t.Helper()
	end, err := p.network.Cut(p.t.Context(), cuts...)
	require.NoError(p.t, err)
	return func() {
		p.t.Helper()
		require.NoError(p.t, end())
	}
}

// TestPrimaryCutOffFromStore verifies that a primary that cannot renew its lease keeps accepting
// writes, because its synchronous standbys promise not to vote for a new leader.
func TestPrimaryCutOffFromStore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := startPartition(t, kind)
			heal := c.cut(testbed.Cut{From: []string{"a"}, To: c.store.Hosts})
			require.Never(t, func() bool { return c.postmaster("a") != c.servers["a"] }, 3*ttl, ttl/50, "the server of a was stopped")
			c.awaitWrites()
			heal()
			c.awaitHealthy("a")
			c.requireNotRestarted("a", "b", "c")
			c.requireNotCopied("a", "b", "c")
			c.check("a")
		})
	}
}

// TestPrimaryCutOffFromPeers verifies that another node takes over from a primary that reaches the
// store but no quorum member, and that the old primary rejoins as a replica.
func TestPrimaryCutOffFromPeers(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startPartition(t, "etcd")
	heal := c.cut(testbed.Cut{From: []string{"a"}, To: []string{"b", "c"}})
	leader := c.awaitLeader("a")
	c.awaitWrites()
	heal()
	c.awaitHealthy(leader)
	c.check(leader)
}

// TestPrimaryCutOff verifies that another node takes over from a primary that only clients can
// reach, that the two never acknowledge commits at the same time, and that the old primary rejoins
// as a replica.
func TestPrimaryCutOff(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, kind := range []string{"etcd", "embedded"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := startPartition(t, kind)
			heal := c.cut(testbed.Cut{From: []string{"a"}, To: append([]string{"b", "c"}, c.store.Hosts...)})
			leader := c.awaitLeader("a")
			c.awaitWrites()
			heal()
			c.awaitHealthy(leader)
			c.check(leader)
		})
	}
}
