package pgctl_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestStandbyKeepsRequiredParameters verifies that a parameter that is lowered on all servers takes
// effect on a standby only after the primary has applied it, and does not prevent the standby from
// starting before then.
func TestStandbyKeepsRequiredParameters(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Parameters["max_connections"] = "45"
		cfg.Parameters["max_worker_processes"] = "11"
		cfg.Parameters["max_wal_senders"] = "17"
		cfg.Parameters["max_prepared_transactions"] = "3"
		cfg.Parameters["max_locks_per_transaction"] = "170"
	})
	b := newStandby(t, "b", a) // configured with max_connections = 30 and the defaults
	for name, want := range map[string]string{
		"max_connections": "45", "max_worker_processes": "11", "max_wal_senders": "17",
		"max_prepared_transactions": "3", "max_locks_per_transaction": "170",
	} {
		require.Equal(t, want, b.sql("SHOW "+name))
	}
	lower := pgctl.Settings{Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "30", "autovacuum": "off"}}
	higher := pgctl.Settings{Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "60", "autovacuum": "off"}}
	restart := func(n *node, standby bool) {
		require.NoError(t, n.Stop(n.ctx(), pg.StopFast))
		if standby {
			require.NoError(t, n.StartStandby(n.ctx(), a.up("b")))
			return
		}
		require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	}
	require.NoError(t, b.Reconfigure(b.ctx(), lower))
	restart(b, true)
	require.Equal(t, "45", b.sql("SHOW max_connections"))
	require.NotContains(t, b.status().Pending, "max_connections", "a restart would not change the value yet")

	require.NoError(t, a.Reconfigure(a.ctx(), lower))
	restart(a, false)
	require.Equal(t, "30", a.sql("SHOW max_connections"))
	b.awaitStreaming(a)
	b.await("the standby reports a pending restart", func() bool { return slices.Contains(b.status().Pending, "max_connections") })
	restart(b, true)
	require.Equal(t, "30", b.sql("SHOW max_connections"))
	require.Empty(t, b.status().Pending)

	// A higher value is not held back, so it can be applied to the standby first.
	require.NoError(t, b.Reconfigure(b.ctx(), higher))
	restart(b, true)
	require.Equal(t, "60", b.sql("SHOW max_connections"))
}
