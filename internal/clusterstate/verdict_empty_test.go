package clusterstate_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

func TestVerdictSuggestsARestoreWhenNoNodeHasData(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	for role, suggested := range map[string]bool{"uninitialized": true, "replica": false} {
		records := stored.Parse(keys, []dcs.KV{
			{Key: keys.Initialize(), Value: []byte("7"), Revision: 1},
			{Key: keys.Member("a"), Value: stored.Encode(stored.Member{Format: stored.Format, Role: "uninitialized"}), Revision: 2},
			{Key: keys.Member("b"), Value: stored.Encode(stored.Member{Format: stored.Format, Role: role}), Revision: 3},
		})
		details := strings.Join(clusterstate.Reading{Cluster: records}.Judge().Details, " ")
		require.Equal(t, suggested, strings.Contains(details, "pghad restore --latest"), details)
	}
}
