package daemon

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

func TestClaimPolicy(t *testing.T) {
	t.Parallel()
	const ttl = 10 * time.Second
	start := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	later := start.Add(3 * ttl)
	ledBy := func(node string, since time.Time) (records record.Cluster) {
		records.Leader = record.Lock{Holder: node, Created: 1}
		records.History.Value = record.History{{ID: 7, Primary: node, At: since.Format(time.RFC3339)}}
		return records
	}
	newPolicy := func() *claimPolicy { return &claimPolicy{node: "a", ttl: ttl, seenTerm: 6} }
	old := ledBy("b", start.Add(-time.Hour))

	require.True(t, newPolicy().allows(record.Cluster{}, start), "no leader")
	require.True(t, newPolicy().allows(ledBy("a", start.Add(-time.Hour)), start), "its own lock from before the restore")
	require.True(t, newPolicy().allows(ledBy("b", start), later), "a leader from the same cluster start")

	p := newPolicy()
	require.False(t, p.allows(old, start))
	require.True(t, p.allows(record.Cluster{}, start.Add(ttl)), "the lock of a stopped leader has expired")

	p = newPolicy()
	require.False(t, p.allows(old, start))
	require.False(t, p.allows(old, later))
	require.False(t, p.allows(record.Cluster{}, later), "a running cluster fails over")
	require.False(t, p.allows(ledBy("c", later), later))
	p.storeUnavailable()
	require.True(t, p.allows(ledBy("c", later), later), "the operator restarted the other nodes")

	rival := ledBy("b", start)
	rival.Generation.Value = record.Generation{Number: 1, Node: "b", Term: 7, At: start.Format(time.RFC3339)}
	require.False(t, newPolicy().allows(rival, start), "another node was restored too")
	leaderless, muchLater := record.Cluster{Generation: rival.Generation}, start.Add(2*recentTerm)
	p = newPolicy()
	require.False(t, p.allows(leaderless, start), "the other node is about to become the leader")
	require.False(t, p.allows(rival, start))
	require.False(t, p.allows(rival, later))
	require.False(t, p.allows(leaderless, muchLater), "the cluster has been running on the other node's data")
	p = newPolicy()
	require.False(t, p.allows(rival, start))
	require.True(t, p.allows(leaderless, muchLater), "the cluster was stopped soon after the other restore")

	var paused record.Cluster
	paused.Maintenance.Mode.Value = record.MaintenanceOn
	require.False(t, newPolicy().allows(paused, start))
}
