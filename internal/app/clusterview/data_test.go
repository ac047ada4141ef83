package clusterview

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
)

func TestData(t *testing.T) {
	t.Parallel()
	var now stored.Cluster
	require.Nil(t, dataOf(now))
	now.Generation.Value = stored.Generation{
		Number: 1, Cause: record.GenerationUpgraded, Node: "a", Keeper: "b", What: "upgrade to 17", At: "2026-05-04T02:00:00Z",
	}
	require.Equal(t, "upgrade to 17 (on a at 2026-05-04T02:00:00Z); the previous data is retained (complete copy on b) until you run pghad upgrade --finish", retainedLine(dataOf(now)))
	now.Generation.Value.Finished = "2026-05-09T02:00:00Z"
	require.Nil(t, dataOf(now))
	now.Generation.Value.Pending = &stored.PendingReplacement{Node: "a", What: "upgrade to 18", At: "2026-06-01T02:00:00Z"}
	require.Equal(t, "a", dataOf(now).PendingNode)
}

// A pending or void replacement appears in every view, with or without a leader.
func TestReplacementIsVisible(t *testing.T) {
	t.Parallel()
	const what = "restored to name good"
	for name, g := range map[string]stored.Generation{
		"pending": {Pending: &stored.PendingReplacement{Node: "a", What: what}},
		"void":    {Void: &record.VoidReplacement{Node: "a", What: what}},
	} {
		var reading clusterstate.Reading
		reading.Generation.Value = g
		list, explanation := Build("service", "shop", reading), inspect.Explain("service", "shop", reading)
		var table, text strings.Builder
		require.NoError(t, WriteTable(&table, list))
		require.NoError(t, WriteExplanation(&text, explanation))
		for _, output := range []string{
			table.String(), text.String(), string(stored.Encode(list.Data)), string(stored.Encode(explanation.Data)),
			strings.Join(reading.Judge().Details, "\n"), // used by GET /cluster and the web UI
		} {
			require.Equal(t, 1, strings.Count(output, what), "%s: %s", name, output)
		}
	}
}

func TestFinishAdviceAfterUndo(t *testing.T) {
	t.Parallel()
	for command, undone := range map[string]stored.Generation{
		"restore": {Number: 1, Cause: record.GenerationRestored, Major: 15},
		"upgrade": {Number: 1, Cause: record.GenerationUpgraded, Major: 17},
	} {
		var now stored.Cluster
		now.Generation.Value = stored.Generation{Number: 2, Cause: record.GenerationUndone, Major: 15, Previous: &undone}
		require.Contains(t, retainedLine(dataOf(now)), "pghad "+command+" --finish")
	}
}

func TestRetainedLineNamesUnfinishedReplacements(t *testing.T) {
	t.Parallel()
	finished := stored.Generation{Number: 1, What: "first", Finished: "2026-05-04T02:00:00Z"}
	upgrade := stored.Generation{Number: 2, What: "second", Previous: &finished}
	var now stored.Cluster
	now.Generation.Value = stored.Generation{Number: 3, What: "third", Previous: &upgrade}
	line := retainedLine(dataOf(now))
	require.Contains(t, line, "second")
	require.NotContains(t, line, "first")
}

func dataOf(records stored.Cluster) *view.Data {
	return Build("service", "shop", clusterstate.Reading{Cluster: records}).Data
}
