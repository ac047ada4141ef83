package embedded_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestFullStoreRecovers fills the quota with old revisions while a member is down. Only a compaction
// and a defragmentation of both others then make room.
func TestFullStoreRecovers(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	all := threeNodes(t, "http")
	run(t, all[0])
	run(t, all[1])
	stopThird := run(t, all[2])
	store, err := stores.Open(t.Context(), all[0], slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	writes := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := dcs.Put(ctx, store, "/k", []byte("kept"))
		return err == nil
	}
	require.Eventually(t, writes, eventTimeout, 100*time.Millisecond)
	stopThird()

	other, err := clientv3.New(clientv3.Config{Endpoints: all[0].DCS.Endpoints[:1], DialTimeout: eventTimeout})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, other.Close()) })
	require.Eventually(t, func() bool {
		_, err := other.Put(t.Context(), "/other", string(make([]byte, embedded.Quota/100)))
		return rpctypes.ErrorDesc(err) == rpctypes.ErrNoSpace.Error()
	}, eventTimeout, time.Millisecond)

	require.Eventually(t, func() bool {
		alarms, err := other.AlarmList(t.Context())
		return err == nil && len(alarms.Alarms) == 0 && writes()
	}, 2*eventTimeout, 100*time.Millisecond)
	members, err := embedded.Members(t.Context(), all[0])
	require.NoError(t, err)
	for _, m := range members {
		require.Less(t, m.Size, int64(embedded.Quota/2), m.Node)
	}
	kept, err := other.Get(t.Context(), "/other")
	require.NoError(t, err)
	require.Len(t, kept.Kvs, 1)
}
