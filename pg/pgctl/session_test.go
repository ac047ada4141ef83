package pgctl_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestSessionsIgnoreUserSettings verifies that the user's defaults do not affect the controller's
// sessions. For example, a standby rejects serializable transactions.
func TestSessionsIgnoreUserSettings(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL, func(cfg *pgctl.Config) {
		cfg.Parameters["default_transaction_isolation"] = "serializable"
		cfg.Parameters["default_transaction_read_only"] = "off"
		cfg.Parameters["row_security"] = "off"
		cfg.Parameters["lc_messages"] = "POSIX"
		cfg.Parameters["wal_sender_timeout"] = "1min"
		cfg.Parameters["post_auth_delay"] = "30min"
		cfg.Parameters["geqo_threshold"] = "2" // with these, planning or joining would run out of memory
		cfg.Parameters["geqo_pool_size"] = "2147483647"
		cfg.Parameters["work_mem"] = "2147483647"
		cfg.Parameters["hash_mem_multiplier"] = "1000"
	})
	require.Equal(t, "C", b.sql("SHOW lc_messages"))
	require.Equal(t, "8s", b.sql("SHOW wal_sender_timeout"))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	remote, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err, "Identify must also work against a standby")
	require.True(t, remote.Standby)
}

// TestStatusWithConnectionsExhausted verifies that a server with no free connection slots is still
// reported as alive.
func TestStatusWithConnectionsExhausted(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.MonitorUser = "watch"
		cfg.Parameters["max_connections"] = "10"
	})
	var taken []*pgconn.PgConn
	defer func() {
		for _, conn := range taken {
			require.NoError(t, conn.Close(t.Context()))
		}
	}()
	for {
		conn, err := a.connect("client")
		if err != nil {
			require.ErrorContains(t, err, "53300")
			break
		}
		taken = append(taken, conn)
	}
	require.NoError(t, a.Close())
	a.open()
	require.Equal(t, pg.HealthAlive, a.status().Health)
	require.NoError(t, a.SelfCheck(a.ctx()))
}
