package clusterview

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

func TestFailedSwitchoverBecomesOutdated(t *testing.T) {
	t.Parallel()
	started, neverStarted := record.Switchover{Term: 3}, record.Switchover{At: "2026-01-01T10:00:00Z"}
	for _, tt := range []struct {
		request record.Switchover
		last    record.Term
		want    bool
	}{
		{started, record.Term{ID: 3}, false},
		{started, record.Term{ID: 4, Cause: record.CauseRolledBack}, false},
		{started, record.Term{ID: 4, Cause: record.CauseFailover}, true},
		{neverStarted, record.Term{ID: 3, At: "2026-01-01T09:00:00Z"}, false},
		{neverStarted, record.Term{ID: 4, At: "2026-01-01T11:00:00Z"}, true},
	} {
		var records record.Cluster
		records.SwitchoverState.Value, records.Switchover.Value, records.History.Value = record.SwitchoverFailed, tt.request, record.History{tt.last}
		require.Equal(t, tt.want, buildSwitchover(records).Outdated, tt)
	}
}
