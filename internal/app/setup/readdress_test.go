package setup

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
)

func twoMemberCluster() Cluster {
	return Cluster{Nodes: []Node{{"a", "10.0.0.1"}, {"b", "10.0.0.2"}}, Store: Store{Type: config.StoreEmbedded, Members: []string{"a", "b"}}}
}

func TestReaddressPlan(t *testing.T) {
	t.Parallel()
	cluster := twoMemberCluster()
	former, err := cluster.readdress([]Node{{"a", "10.8.0.1"}, {"b", "10.0.0.2"}})
	require.NoError(t, err)
	require.Equal(t, map[string]embedded.Move{"a": {From: "https://10.0.0.1:2380", To: "https://10.8.0.1:2380"}},
		Bundle{Cluster: cluster, FormerAddresses: former}.memberMoves())

	for name, wanted := range map[string][]Node{
		"a new node":            {{"c", "10.8.0.3"}},
		"a taken address":       {{"a", "10.0.0.2"}},
		"another's old address": {{"a", "10.8.0.1"}, {"b", "10.0.0.1"}},
		"a member's host name":  {{"a", "db1.example"}},
	} {
		cluster = twoMemberCluster()
		_, err := cluster.readdress(wanted)
		require.Error(t, err, name)
	}
}

func TestOldAddressMustBeSilent(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	address, port, err := net.SplitHostPort(listener.Addr().String())
	require.NoError(t, err)
	former, ports := map[string]string{"a": address}, []string{port}
	require.Error(t, checkVacated(t.Context(), former, ports, true))

	require.NoError(t, listener.Close())
	require.Error(t, checkVacated(t.Context(), former, ports, false), "the host is up")
	require.NoError(t, checkVacated(t.Context(), former, ports, true))

	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, checkVacated(interrupted, former, ports, true))
}

func TestMembershipChangesNeedTheStore(t *testing.T) {
	t.Parallel()
	cluster := twoMemberCluster()
	require.NoError(t, checkReadable(nil, cluster, Node{"a", "10.0.0.1"}), "an expired certificate must be renewable")
	require.Error(t, checkReadable(nil, cluster, Node{"a", "10.8.0.1"}))
	require.Error(t, checkReadable(nil, cluster, Node{"c", "10.0.0.3"}))
	require.NoError(t, checkReadable([]embedded.Info{{Node: "a"}}, cluster, Node{"c", "10.0.0.3"}))
}
