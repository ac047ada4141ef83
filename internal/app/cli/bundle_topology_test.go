package cli

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/stored"
)

func TestBundleTopology(t *testing.T) {
	t.Parallel()
	host := func(name, zone string) stored.Host {
		return stored.Host{Name: name, Value: stored.Member{Zone: zone, Witness: name == "w"}}
	}
	a, b, w := host("a", "east"), host("b", "west"), host("w", "third")
	running := func(hosts ...stored.Host) stored.Cluster { return stored.Cluster{Members: hosts} }
	down := running(a, b)
	down.Status.Value.Nodes = map[string]stored.NodeStatus{"c": {Zone: "west"}}
	witness := topologyFlags{witness: new(true), zone: "third"}
	for name, tt := range map[string]struct {
		flags   topologyFlags
		node    string
		now     stored.Cluster
		readErr error
		code    int
	}{
		"new witness":       {witness, "w", running(a, b), nil, 0},
		"renewal":           {topologyFlags{}, "w", running(a, w), nil, 0},
		"node is down":      {witness, "w", down, nil, 0},
		"one server":        {witness, "w", running(a), nil, ExitRefused},
		"store unavailable": {witness, "w", running(), errors.New("unavailable"), ExitRefused},
		"existing replica":  {witness, "b", running(a, b), nil, ExitRefused},
		"missing zone":      {topologyFlags{}, "c", running(a, b), nil, ExitUsage},
	} {
		var cluster setup.Cluster
		_, err := tt.flags.apply(&cluster, tt.node, tt.now, tt.readErr)
		switch tt.code {
		case 0:
			require.NoError(t, err, name)
			require.True(t, cluster.IsWitness("w"), name)
			require.Equal(t, "third", cluster.Zones["w"], name)
		case ExitUsage:
			require.ErrorAs(t, err, new(*usageError), name)
		default:
			var outcome *outcomeError
			require.ErrorAs(t, err, &outcome, name)
			require.Equal(t, tt.code, outcome.code, name)
		}
	}
}
