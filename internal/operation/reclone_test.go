package operation_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestRecloneStandbyCluster(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, _ := d.operator("operator")
	order := operation.Reclone{SystemID: "42", Major: 18, Cause: record.GenerationUpgraded}
	d.Put(map[string]any{d.keys.Leader(): nil})
	require.ErrorIs(t, o.RecloneStandbyCluster(t.Context(), order), operation.ErrRefused, "the cluster has commits of its own")

	end := pg.Position{Timeline: 4, LSN: 100}
	d.Put(map[string]any{
		d.keys.Quorum():        stored.Quorum{}.Follow("first", stored.Standby{End: end, Shipped: true}),
		d.keys.History():       nil,
		d.keys.FailoverState(): nil,
		d.keys.StandbyLeader(): "a",
		d.keys.Status():        stored.Status{Format: 1, Peak: stored.Peak{Position: end}},
	})
	require.NoError(t, o.RecloneStandbyCluster(t.Context(), order))
	now := d.Records()
	require.Empty(t, now.Errs)
	require.Equal(t, "42", now.Initialize.Value)
	require.Equal(t, stored.Standby{Origin: "first"}, *now.Quorum.Value.Standby, "the nodes must still recognize their cluster")
	require.Zero(t, now.Status.Value.Peak)
	require.False(t, now.StandbyLeader.Held())
	require.Greater(t, safeguard.LastReplacement(now).Term, uint64(1), "the nodes would not retire their data")
}
