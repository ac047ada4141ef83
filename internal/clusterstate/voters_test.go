package clusterstate

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// embeddedNodes returns running nodes whose zone is the first letter of their name.
func embeddedNodes(names string) (now stored.Cluster) {
	for name := range strings.FieldsSeq(names) {
		h := stored.Host{
			Name:  name,
			Value: stored.Member{Zone: name[:1], Witness: name == "x", Config: &record.ConfigState{Settings: map[string]string{SettingEmbedded: "true"}}},
		}
		now.Members = append(now.Members, h)
	}
	return now
}

func TestSurplus(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		nodes, members, node string
		want                 bool
	}{
		{"e1 w1 x", "e1 w1 x", "e2", true},
		{"e1 e2 w1 w2 x", "e1 w1 x", "e2", false},
		{"e1 e2 e3 w1 w2 x", "e1 e2 w1 w2 x", "e3", true},
		{"e1 e2 e3 w1 w2 x", "e1 e2 w1 w2 x", "e2", false},
		{"e1 e2 e3 w1 w2 x", "e1 e2 e3 w1 w2 x", "e2", true},
		{"e1 e2 e3 w1 w2", "e1 e2 w1 w2", "e3", false},               // two zones gain nothing
		{"e1 e2 e3 w1 w2 x", "e1 e2 w1 w2 x unlabeled", "e3", false}, // zones are ignored
	} {
		got := NewVoters(embeddedNodes(tt.nodes), strings.Fields(tt.members)).Surplus(tt.node, tt.node[:1])
		require.Equal(t, tt.want, got, tt)
	}
}

func TestRemovalWaitsForTheOtherZones(t *testing.T) {
	t.Parallel()
	now := embeddedNodes("e1 e2 w1 x")
	require.False(t, NewVoters(now, strings.Fields("e1 e2 w1")).Removable("e2"), "x has not joined the store")
	require.True(t, NewVoters(now, strings.Fields("e1 e2 w1 x")).Removable("e2"))
}

func TestSurplusNodesNeedNoMember(t *testing.T) {
	t.Parallel()
	r := Reading{Cluster: embeddedNodes("e1 e2 e3 w1 x"), Store: &EmbeddedStore{}}
	for _, node := range []string{"e1", "w1", "x"} {
		r.Store.Members = append(r.Store.Members, StoreMember{Node: node, Votes: true, Responds: true})
	}
	var h Health
	require.Equal(t, 1, r.storeTolerance(&h))
	require.Empty(t, h.Warnings)
}
