package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
)

// TestReplaced verifies that a recorded member counts as destroyed once its node has a new
// incarnation.
func TestReplaced(t *testing.T) {
	t.Parallel()
	records := record.Cluster{Members: []record.Host{
		{Name: "a", Rec: record.Rec[record.Member]{Value: record.Member{Incarnation: "2"}}},
		{Name: "b", Rec: record.Rec[record.Member]{Value: record.Member{}}},
	}}
	for member, want := range map[quorum.Member]bool{
		{Node: "a", Incarnation: "1"}: true,
		{Node: "a", Incarnation: "2"}: false,
		{Node: "b", Incarnation: "1"}: false, // has not published its incarnation yet
		{Node: "c", Incarnation: "1"}: false,
	} {
		require.Equal(t, want, replaced(records, member), member)
	}
}
