package ha

import (
	"log/slog"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// TestIdleNodeReportsCurrentRecords verifies that a node that relies on its watch for many TTLs
// does not look like a node that has lost the store.
func TestIdleNodeReportsCurrentRecords(t *testing.T) {
	t.Parallel()
	now, timing := clock.NewMock(), Timing{}.Defaults()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	local, err := OpenMemory(&stateInMemory{})
	require.NoError(t, err)
	o := &observer{env: &env{keys: keys, memory: local, cfg: NodeConfig{
		Name: "b", Store: memory.New(memory.Config{Clock: now}).Client("b"), Reader: record.NewReader(keys),
		Postgres: statusOnlyServer{status: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive}},
		Clock:    now, Timing: timing, Rand: zeros{}, Logger: slog.New(slog.DiscardHandler),
	}}}
	require.False(t, o.observe(t.Context(), false).fromCache)

	var unchanged []dcs.KV
	for elapsed := time.Duration(0); elapsed < 3*timing.TTL; elapsed += timing.RenewEvery {
		now.Add(timing.RenewEvery)
		o.idleCache.watched.Store(&watched{kvs: unchanged, news: o.cfg.Reader.News(unchanged), asOf: now.Now()})
		require.True(t, o.observe(t.Context(), true).fromCache)
		require.Equal(t, now.Now(), o.recordsAsOf())
	}
}
