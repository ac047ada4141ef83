package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

// TestChooseNodes verifies that replicas come first regardless of the argument order, and that an
// unknown node is an error.
func TestChooseNodes(t *testing.T) {
	t.Parallel()
	var records record.Cluster
	records.Leader.Holder = "a"
	for _, name := range []string{"a", "b", "c"} {
		node := record.Host{Name: name}
		if name != "c" {
			node.Value.Pending = []string{"max_connections"}
		}
		records.Members = append(records.Members, node)
	}
	for _, tt := range []struct {
		names   []string
		role    string
		pending bool
		want    []string
		err     string
	}{
		{want: []string{"b", "c", "a"}},
		{names: []string{"a", "c"}, want: []string{"c", "a"}},
		{pending: true, want: []string{"b", "a"}},
		{role: "replica", pending: true, want: []string{"b"}},
		{role: "primary", want: []string{"a"}},
		{role: "master", err: `invalid role "master": expected primary or replica`},
		{names: []string{"d"}, err: `unknown node "d"; the nodes are a, b, c`},
		{names: []string{"c"}, pending: true, err: "no nodes match the given filters; nothing was changed"},
	} {
		nodes, err := chooseNodes(records, tt.names, tt.role, tt.pending)
		if tt.err != "" {
			require.EqualError(t, err, tt.err)
			continue
		}
		var got []string
		for _, node := range nodes {
			got = append(got, node.Name)
		}
		require.NoError(t, err)
		require.Equal(t, tt.want, got)
	}
}
