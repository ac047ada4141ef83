package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/stored"
)

func TestLostNodesGetNoBundle(t *testing.T) {
	t.Parallel()
	cluster := setup.Cluster{Nodes: []setup.Node{{Name: "a"}}, Former: []setup.Node{{Name: "lost"}, {Name: "down"}}}
	var now stored.Cluster
	now.Quorum.Value.Version = 1
	now.Quorum.Value.Members = []quorum.Member{{Node: "lost"}, {Node: "down"}}
	now.Repairs = []stored.Repair{{Node: "a", Lost: []string{"lost"}}}
	require.Equal(t, []string{"lost"}, setup.AddMissingNodes(&cluster, now))
	require.Equal(t, []setup.Node{{Name: "a"}, {Name: "down"}}, cluster.Nodes)
}
