package admin_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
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
	names, err := admin.Clusters(ctx, store, "")
	require.NoError(t, err)
	require.Equal(t, []string{"b", "b-2"}, names)
	_, err = admin.Clusters(ctx, store, "/service/")
	require.ErrorIs(t, err, dcs.ErrInvalid)

	for target, want := range map[admin.Target]error{
		{Store: store}:                     dcs.ErrInvalid,
		{Store: store, Cluster: "No Name"}: dcs.ErrInvalid,
		{Cluster: "b"}:                     dcs.ErrInvalid,
		{Store: store, Cluster: "c"}:       dcs.ErrNotFound,
	} {
		_, _, err := admin.Inspect(ctx, target)
		require.ErrorIs(t, err, want)
	}

	require.NoError(t, store.Close())
	_, err = admin.Clusters(ctx, store, "")
	require.ErrorIs(t, err, dcs.ErrClosed)
	_, _, err = admin.Inspect(ctx, admin.Target{Store: store, Cluster: "b"})
	require.ErrorIs(t, err, dcs.ErrClosed)
}

func TestWaitHealthy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		target := admin.Target{Store: f.Store.Client("tool"), Cluster: "fixture", Clock: f.Clock}
		_, err := dcs.Put(t.Context(), target.Store, f.Keys.Maintenance(), []byte(record.MaintenanceOn))
		require.NoError(t, err)
		var result view.View
		returned := make(chan error, 1)
		go func() {
			var err error
			result, err = admin.WaitHealthy(t.Context(), target)
			returned <- err
		}()
		f.Advance(time.Minute)
		require.Empty(t, returned)
		_, err = target.Store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: f.Keys.Maintenance(), Delete: true}}})
		require.NoError(t, err)
		f.Advance(2 * time.Second)
		require.Len(t, returned, 1)
		require.NoError(t, <-returned)
		require.Equal(t, view.Accepting, result.Verdict.Code)
		require.Empty(t, append(result.Health.Warnings, result.CodedProblems...))

		f.Crash("c")
		f.Advance(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		result, err = admin.WaitHealthy(ctx, target)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, "node_down", result.Health.Warnings[0].Code)
		_, err = admin.WaitHealthy(t.Context(), admin.Target{})
		require.ErrorIs(t, err, dcs.ErrInvalid)
	})
}
