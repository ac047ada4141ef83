package testbed

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestStoreOutageAndRecovery verifies that all servers of a store can be stopped and restarted, and
// that the data survives.
func TestStoreOutageAndRecovery(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, config := range []StoreConfig{{Kind: StoreEtcd, Servers: 3}, {Kind: StoreZooKeeper}} {
		t.Run(config.Kind, func(t *testing.T) {
			t.Parallel()
			s := StartStore(t, config)
			leader, _, err := s.Leader(t.Context())
			require.NoError(t, err)
			require.Contains(t, s.Members(), leader)
			store, err := s.Open(t.Context())
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, store.Close()) })
			answers := func(within time.Duration) bool {
				ctx, cancel := context.WithTimeout(t.Context(), within)
				defer cancel()
				kv, err := store.Get(ctx, "/a/k")
				return err == nil && string(kv.Value) == "v"
			}
			require.Eventually(t, func() bool { // a write fails if the store elects another leader
				_, err := dcs.Put(t.Context(), store, "/a/k", []byte("v"))
				return err == nil
			}, waitTimeout, time.Millisecond)

			require.NoError(t, s.Kill())
			require.False(t, answers(100*time.Millisecond))
			require.NoError(t, s.Start(t.Context()))
			require.Eventually(t, func() bool { return answers(time.Second) }, waitTimeout, time.Millisecond)

			require.NoError(t, s.Pause())
			require.False(t, answers(100*time.Millisecond))
			require.NoError(t, s.Revive(t.Context()))
			require.NoError(t, s.AwaitServing(t.Context()))
			require.Eventually(t, func() bool { return answers(time.Second) }, waitTimeout, time.Millisecond)
			require.NoError(t, s.Pause())
			require.NoError(t, s.Kill(), "killing suspended servers should work")
		})
	}
}
