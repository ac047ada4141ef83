package etcd_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
)

// TestCheckIsLinearizable verifies that a guard-only transaction includes a linearizable read.
// Otherwise etcd would answer from the member's local, possibly stale data, and a fenced holder
// could be told that it still has its lock.
func TestCheckIsLinearizable(t *testing.T) {
	t.Parallel()
	request, err := etcd.ToEtcd(dcs.Txn{If: []dcs.Guard{dcs.Held("/a/lock", 7)}})
	require.NoError(t, err)
	for name, branch := range map[string]int{"success": len(request.Success), "failure": len(request.Failure)} {
		require.Equal(t, 1, branch, "the %s branch must contain a read", name)
	}
	require.False(t, request.Success[0].GetRequestRange().GetSerializable())
	require.NotNil(t, request.Failure[0].GetRequestRange())

	request, err = etcd.ToEtcd(dcs.Txn{Then: []dcs.Op{{Key: "/a/x", Value: []byte("v")}}})
	require.NoError(t, err)
	require.Empty(t, request.Failure, "a write already goes through consensus")
}
