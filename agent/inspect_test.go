package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

func TestClustersAndInspectErrors(t *testing.T) {
	t.Parallel()
	stores := memory.New(memory.Config{})
	defer stores.Close()
	store, ctx := stores.Client("tool"), t.Context()
	for _, key := range []string{"/service/b/quorum", "/service/b/failover_state", "/service/b-2/quorum", "/service/patroni/initialize", "/service2/c/quorum"} {
		_, err := store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Value: []byte("{}")}}})
		require.NoError(t, err)
	}
	names, err := Clusters(ctx, store, "")
	require.NoError(t, err)
	require.Equal(t, []string{"b", "b-2"}, names)
	_, err = Clusters(ctx, store, "/service/")
	require.ErrorIs(t, err, ErrConfig)

	for target, want := range map[Target]error{
		{Store: store}:                     ErrConfig,
		{Store: store, Cluster: "No Name"}: ErrConfig,
		{File: t.TempDir() + "/missing"}:   ErrConfig,
		{Store: store, Cluster: "c"}:       dcs.ErrNotFound,
	} {
		_, _, err := Inspect(ctx, target)
		require.ErrorIs(t, err, want)
	}

	require.NoError(t, store.Close())
	_, err = Clusters(ctx, store, "")
	require.ErrorIs(t, err, dcs.ErrClosed)
	_, _, err = Inspect(ctx, Target{Store: store, Cluster: "b"})
	require.ErrorIs(t, err, dcs.ErrClosed)
}
