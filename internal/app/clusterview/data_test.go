package clusterview

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

func TestData(t *testing.T) {
	t.Parallel()
	var now record.Cluster
	require.Nil(t, buildData(now))
	now.Generation.Value = record.Generation{
		Number: 1, Cause: record.GenerationUpgraded, Node: "a", Keeper: "b", What: "upgrade to 17", At: "2026-05-04T02:00:00Z",
	}
	require.Equal(t, "upgrade to 17 (on a at 2026-05-04T02:00:00Z); the previous data is retained (complete copy on b) until you run pghad upgrade --finish", dataLine(buildData(now)))
	now.Generation.Value.Finished = "2026-05-09T02:00:00Z"
	require.Nil(t, buildData(now))
	now.Generation.Value.Pending = &record.PendingReplacement{Node: "a", What: "upgrade to 18", At: "2026-06-01T02:00:00Z"}
	require.Equal(t, "upgrade to 18 (in progress on a since 2026-06-01T02:00:00Z); writes resume when pghad is running there again", dataLine(buildData(now)))
}
