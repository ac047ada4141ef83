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
