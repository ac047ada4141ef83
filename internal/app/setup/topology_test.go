package setup

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const two = "n1=127.78.0.1,n2=127.78.0.2"

func topologyOf(t *testing.T, nodes, witness, zones string) (Cluster, error) {
	t.Helper()
	cluster := clusterOf(t, nodes, "embedded")
	if err := cluster.AddWitnesses(strings.Fields(witness)); err != nil {
		return cluster, err
	}
	err := cluster.AssignZones(strings.Fields(zones))
	return cluster, err
}

func TestInvalidTopologies(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ nodes, witness, zones, want string }{
		{"n1=127.78.0.1", "w=127.78.0.3", "", "two database servers"},
		{two, "n2=127.78.0.3", "", "unique name"},
		{two, "w", "", "not an IP address"},
		{two, "w=127.78.0.3", "n1=a n2=b x=c", `no node "x"`},
		{two, "w=127.78.0.3", "n1=a n2=b", "no zone is given for w"},
		{two, "w=127.78.0.3", "n1=a n1=b", "twice"},
		{two, "w=127.78.0.3", "n1=a n2=b w", "zone name"},
	} {
		_, err := topologyOf(t, tt.nodes, tt.witness, tt.zones)
		require.ErrorContains(t, err, tt.want, tt)
	}
	onWitness := Cluster{Nodes: []Node{{"n1", "192.0.2.1"}, {"w", "127.78.0.3"}}, Witnesses: []string{"w"}}
	_, err := onWitness.Self()
	require.ErrorContains(t, err, "this host is the witness")
}

// TestWitnessLifeCycle sets up a witness, renews its certificate, changes its zone and resets it.
func TestWitnessLifeCycle(t *testing.T) {
	t.Parallel()
	here, there := place(t), place(t)
	cluster, err := topologyOf(t, two, "w=127.78.0.3", "n1=east n2=west w=1")
	require.NoError(t, err)
	_, _, err = New(cluster, Options{Place: here, Now: time.Now()})
	require.NoError(t, err)
	require.Equal(t, "east", load(t, here).Zone)
	edit(t, here, "postgres:\n", "postgres:\n  archive: {command: 'secret %p'}\n")

	first := bundleFor(t, here, Node{Name: "w"})
	require.Equal(t, formatWitness, first.Format, "an earlier version must reject the bundle")
	require.ElementsMatch(t, []string{caFile, certFile, keyFile, apiPassword}, slices.Collect(maps.Keys(first.Files)))
	join(t, first, there)
	cfg := load(t, there)
	require.True(t, cfg.Witness.Enabled)
	require.Equal(t, "1", cfg.Zone)
	require.Len(t, cfg.DCS.Embedded.Members, 3)
	require.Empty(t, cfg.Postgres.Archive.Command)

	renewed := join(t, bundleFor(t, here, Node{Name: "w"}), there)
	require.Equal(t, Joined{Installed: []string{certFile}}, renewed)

	// Only a bundle from --zone changes the zone, and only until the node has a newer bundle.
	older, moved := bundleFor(t, here, Node{Name: "w"}), bundleFor(t, here, Node{Name: "w"})
	moved.Cluster.setZone("w", "third")
	require.Equal(t, []string{"zone"}, join(t, moved, there).Different)
	older.SetsZone, moved.SetsZone = true, true
	join(t, moved, there)
	join(t, older, there)
	require.Equal(t, "third", load(t, there).Zone)

	moved.Cluster.setWitness("w", false)
	_, err = Join(moved, there)
	require.ErrorIs(t, err, errExists)
	_, err = issuerOf(t, there).newCA(time.Now())
	require.ErrorIs(t, err, errNotReady)

	require.NoError(t, os.MkdirAll(cfg.Witness.Dir, 0o700))
	suffix, err := there.Reset(cfg, time.Now())
	require.NoError(t, err)
	require.DirExists(t, cfg.Postgres.StateDir+suffix+"/witness")
}

// TestEveryZoneGetsAMember verifies that the limit of seven members leaves out no zone.
func TestEveryZoneGetsAMember(t *testing.T) {
	t.Parallel()
	var nodes, zones []string
	for i := range 8 {
		nodes, zones = append(nodes, fmt.Sprintf("n%d=127.78.0.%d", i, i+1)), append(zones, fmt.Sprintf("n%d=z%d", i, i/4))
	}
	cluster, err := topologyOf(t, strings.Join(nodes, ","), "w=127.78.0.9", strings.Join(zones, " ")+" w=third")
	require.NoError(t, err)
	require.NoError(t, cluster.complete(cluster.Nodes[0]))
	require.ElementsMatch(t, []string{"n0", "n1", "n2", "n4", "n5", "n6", "w"}, cluster.Store.Members)
	require.Empty(t, cluster.zoneProblem(cluster.Layout()))

	cluster.setZone("x", "fourth")
	require.NoError(t, cluster.Add(Node{"x", "127.78.0.10"}))
	require.Contains(t, cluster.Store.Members, "x")

	cluster, err = topologyOf(t, "a=10.0.0.1,b=10.0.0.2,c=10.0.0.3", "w=witness.example.com", "a=east b=east c=west w=third")
	require.NoError(t, err)
	require.Contains(t, cluster.zoneProblem(cluster.Layout()), "w in zone third")
}
