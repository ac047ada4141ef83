package embedded

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
)

func TestBetterLeaders(t *testing.T) {
	t.Parallel()
	var now stored.Cluster
	now.Leader.Holder = "e1"
	now.Status.Value.Nodes = map[string]stored.NodeStatus{"e1": {Zone: "e"}, "e2": {Zone: "e"}, "w1": {Zone: "w"}, "x": {Zone: "x", Witness: true}}
	for leader, want := range map[string]string{"e1": "w1 e2 x", "e2": "w1", "w1": "", "x": ""} {
		require.Equal(t, want, strings.Join(betterLeaders(now, leader, []string{"x", "e1", "e2", "w1"}), " "), leader)
	}
}
