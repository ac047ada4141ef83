package operation_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

func TestDepartureIsRefused(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(now stored.Cluster) map[string]any{
		"a record is unreadable": func(now stored.Cluster) map[string]any {
			return map[string]any{now.Keys.Timeline(): "soon"}
		},
		"an election is open": func(now stored.Cluster) map[string]any {
			now.Failover.Value.Phase = stored.PhaseFencing
			return map[string]any{now.Keys.FailoverState(): now.Failover.Value}
		},
		"a restore is pending": func(now stored.Cluster) map[string]any {
			generation := stored.Generation{Format: stored.Format, Pending: &stored.PendingReplacement{Node: "a"}}
			return map[string]any{now.Keys.Generation(): generation}
		},
		"the store is stale": func(now stored.Cluster) map[string]any {
			newer := clusterstate.Copy(now)
			newer.SystemID = now.Initialize.Value
			newer.Term++
			b, _ := now.Member("b")
			b.Remembers = &newer
			return map[string]any{now.Keys.Member("b"): b}
		},
	} {
		d := newFakeCluster(t)
		d.Put(map[string]any{d.keys.Maintenance(): string(record.MaintenanceOn)})
		d.Put(change(d.Records()))
		require.ErrorIs(t, d.newOperator().RecordDeparture(t.Context(), members[0]), operation.ErrRefused, name)
	}
}
