package clusterview_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
)

func TestHistoryReportsDoubtfulVotes(t *testing.T) {
	t.Parallel()
	crashed, absent := quorum.Member{Node: "db1", Incarnation: "1"}, quorum.Member{Node: "db2", Incarnation: "1"}
	var records record.Cluster
	records.History.Value = record.History{{
		ID: 2, Primary: "db3", Timeline: 2, Parent: 1, SwitchAt: 4096, Cause: record.CauseFailover,
		Loss: &record.Loss{Of: crashed, Unknown: true, Doubtful: []quorum.Member{crashed}, Missing: []quorum.Member{absent}},
	}}
	history := clusterview.BuildHistory("service", "orders", records)
	require.Equal(t, &clusterview.HistoryLoss{Of: "db1", Unknown: true, Doubtful: []string{"db1"}, Missing: []string{"db2"}}, history.Terms[0].Loss)

	var text strings.Builder
	require.NoError(t, clusterview.WriteHistory(&text, history))
	require.Regexp(t, `possible.*db1.*db2`, text.String())
}

func TestHistoryReportsReplacementsAndRestarts(t *testing.T) {
	t.Parallel()
	var records record.Cluster
	records.History.Value = record.History{
		{ID: 1, Primary: "db1", Timeline: 1, Cause: record.CauseCreated},
		{ID: 2, Primary: "db1", Timeline: 1, Cause: record.CauseReplaced},
		{ID: 3, Primary: "db2", Timeline: 2, Cause: record.CauseReplaced},
		{ID: 4, Primary: "db2", Timeline: 3, Cause: record.CauseFailover},
		{ID: 5, Primary: "db1", Timeline: 4, Cause: record.CauseFailover},
	}
	records.Generation.Value = record.Generation{
		Number: 2, Term: 3, Cause: record.GenerationRestored, Previous: &record.Generation{Number: 1, Term: 2, Cause: record.GenerationUpgraded},
	}
	history := clusterview.BuildHistory("service", "orders", records)
	require.Nil(t, history.Terms[1].Loss)
	require.Equal(t, &clusterview.HistoryLoss{Of: "db1", Unknown: true, Missing: []string{}, Discarded: true}, history.Terms[2].Loss)

	var text strings.Builder
	require.NoError(t, clusterview.WriteHistory(&text, history))
	require.Regexp(t, `(?s)created.*upgraded.*restored.*restart.*failover`, text.String())
}
