package clusterview_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/stored"
)

func TestHistoryReportsDoubtfulVotes(t *testing.T) {
	t.Parallel()
	crashed, absent := quorum.Member{Node: "db1", Incarnation: "1"}, quorum.Member{Node: "db2", Incarnation: "1"}
	var records stored.Cluster
	records.History.Value = stored.History{{
		ID: 2, Primary: "db3", Timeline: 2, Parent: 1, SwitchAt: 4096, Cause: stored.CauseFailover,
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
	var records stored.Cluster
	records.History.Value = stored.History{
		{ID: 1, Primary: "db1", Timeline: 1, Cause: stored.CauseCreated},
		{ID: 2, Primary: "db1", Timeline: 1, Cause: stored.CauseReplaced},
		{ID: 3, Primary: "db2", Timeline: 2, Cause: stored.CauseReplaced},
		{ID: 4, Primary: "db2", Timeline: 3, Cause: stored.CauseFailover},
		{ID: 5, Primary: "db1", Timeline: 4, Cause: stored.CauseFailover},
	}
	records.Generation.Value = stored.Generation{
		Number: 2, Term: 3, Cause: record.GenerationRestored, Previous: &stored.Generation{Number: 1, Term: 2, Cause: record.GenerationUpgraded},
	}
	history := clusterview.BuildHistory("service", "orders", records)
	require.Nil(t, history.Terms[1].Loss)
	require.Equal(t, &clusterview.HistoryLoss{Of: "db1", Unknown: true, Missing: []string{}, Discarded: true}, history.Terms[2].Loss)

	var text strings.Builder
	require.NoError(t, clusterview.WriteHistory(&text, history))
	require.Regexp(t, `(?s)created.*upgraded.*restored.*restart.*failover`, text.String())
}

func TestHistoryAcrossDemotions(t *testing.T) {
	t.Parallel()
	var records stored.Cluster
	records.FormerHistory.Value = stored.History{{ID: 1, Cause: stored.CauseCreated}, {ID: 2, Cause: stored.CausePromoted}}
	current, err := stored.Decode[stored.History]("history", stored.Encode(stored.History{{ID: 3, Cause: stored.CausePromoted, SourceMayHaveMore: true}}))
	require.NoError(t, err)
	records.History.Value = current
	terms := clusterview.BuildHistory("service", "orders", records).Terms
	require.Len(t, terms, 3)
	require.Nil(t, terms[1].Loss)
	require.Equal(t, &clusterview.HistoryLoss{Unknown: true, Missing: []string{}, OfSource: true}, terms[2].Loss)
}
