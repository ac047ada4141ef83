package replace

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// startingStore answers reads only from a given time on, like a store that waits for its majority.
type startingStore struct {
	dcs.Store

	available time.Time
}

func (s startingStore) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	if err := timectx.Pause(ctx, time.Until(s.available)); err != nil {
		return nil, err
	}
	return s.Store.List(ctx, prefix)
}

func TestResumeYieldsToRestore(t *testing.T) {
	t.Parallel()
	running := pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary}
	for name, c := range map[string]struct {
		server  pg.Status
		claimed bool // shortly after the store has become available
		yields  bool
	}{
		"no restore":             {},
		"a restore":              {claimed: true, yields: true},
		"the primary is running": {server: running, claimed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := memory.New(memory.Config{})
				defer cluster.Close()
				cfg := &config.Config{Node: "a", Namespace: "service", Cluster: "shop"}
				cfg.DCS.Type = config.StoreEmbedded
				cfg.Timing = config.Timing{TTL: 10 * time.Second, Request: 2 * time.Second}
				keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
				require.NoError(t, err)
				store := startingStore{cluster.Client("a"), time.Now().Add(time.Second)}
				grace := StartClaimGrace(t.Context(), cfg, store)
				defer grace.Stop()

				time.Sleep(time.Until(store.available))
				yielded := make(chan bool)
				go func() {
					status := func() ha.NodeStatus { return ha.NodeStatus{Server: c.server} }
					yielded <- (&Agent{store: store}).effectMustYield(t.Context(), cfg, grace, "office/return", status)
				}()
				time.Sleep(maxClaimGrace / 4)
				if c.claimed {
					_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: claimKey(keys), Value: []byte("b")}}})
					require.NoError(t, err)
				}
				require.Equal(t, c.yields, <-yielded)
				require.Less(t, time.Since(store.available), maxClaimGrace, "the primary must resume before an election opens")
			})
		})
	}
}
