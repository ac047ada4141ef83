package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestReplaced verifies that a recorded member counts as destroyed once its node has a new
// incarnation.
func TestReplaced(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{
		{Name: "a", Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: "2"}}},
		{Name: "b", Rec: record.Rec[stored.Member]{Value: stored.Member{}}},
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
