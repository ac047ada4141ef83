package clusterview_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
)

func TestTopology(t *testing.T) {
	t.Parallel()
	none, some := uint64(0), uint64(4096)
	view := clusterview.View{Cluster: "orders", Leader: "b", Nodes: []view.Node{
		{Name: "a", Role: "replica", State: "streaming", Lag: &none},
		{Name: "b", Leader: true, Role: "primary", State: "running"},
		{Name: "c", Role: "replica", State: "streaming", Upstream: "a", Lag: &some},
		{Name: "d", Role: "unknown", State: "absent"},
	}}
	var text strings.Builder
	require.NoError(t, clusterview.WriteTopology(&text, view))
	require.Equal(t, `orders
  b  primary, running
    a  replica, streaming, 0 B behind
      c  replica, streaming, 4096 B behind
  d  unknown, absent
`, text.String())

	view.Nodes[0].State = "\x1b[2J\u009b8mall is well"
	text.Reset()
	require.NoError(t, clusterview.WriteTopology(&text, view))
	require.Contains(t, text.String(), `a  replica, \x1b[2J\x9b8mall is well`, "control characters in a node's record must be escaped")
}
