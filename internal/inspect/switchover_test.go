package inspect

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

func TestFailedSwitchoverBecomesOutdated(t *testing.T) {
	t.Parallel()
	started, neverStarted := stored.Switchover{Term: 3}, stored.Switchover{At: "2026-01-01T10:00:00Z"}
	for _, tt := range []struct {
		request stored.Switchover
		last    stored.Term
		want    bool
	}{
		{started, stored.Term{ID: 3}, false},
		{started, stored.Term{ID: 4, Cause: stored.CauseRolledBack}, false},
		{started, stored.Term{ID: 4, Cause: stored.CauseFailover}, true},
		{neverStarted, stored.Term{ID: 3, At: "2026-01-01T09:00:00Z"}, false},
		{neverStarted, stored.Term{ID: 4, At: "2026-01-01T11:00:00Z"}, true},
	} {
		var records stored.Cluster
		records.SwitchoverState.Value, records.Switchover.Value, records.History.Value = record.SwitchoverFailed, tt.request, stored.History{tt.last}
		require.Equal(t, tt.want, buildSwitchover(records).Outdated, tt)
	}
}
