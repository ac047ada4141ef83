package pgctl_test

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestReplicationRoleIsRepaired verifies that a primary repairs the replication role after a change
// that would prevent other servers from using it.
func TestReplicationRoleIsRepaired(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var log testlog.Buffer
	logged := func(cfg *pgctl.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
	a := newPrimary(t, "a", logged)
	b := newStandby(t, "b", a)
	require.NoError(t, b.TryAccess(b.ctx(), a.up("b"), true))
	require.NoError(t, a.TryAccess(a.ctx(), b.up("a"), false), "TryAccess must also work against a standby")
	require.NoError(t, a.KeepAccess(a.ctx()))
	require.NotContains(t, log.String(), "replication role", "a healthy role needs no repair")

	for _, damage := range []string{
		"ALTER ROLE replicator NOLOGIN",
		"ALTER ROLE replicator NOREPLICATION",
		"ALTER ROLE replicator PASSWORD 'another'",
		"ALTER ROLE replicator PASSWORD NULL",
		"SET password_encryption = md5; ALTER ROLE replicator PASSWORD 'md5'",
		"ALTER ROLE replicator VALID UNTIL '2001-01-01'",
		"ALTER ROLE replicator CONNECTION LIMIT 0",
		"REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
		"REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) FROM replicator",
		"ALTER ROLE replicator SET session_preload_libraries = 'absent'",
		"ALTER ROLE replicator IN DATABASE postgres SET role = 'client'",
		"DROP OWNED BY replicator; DROP ROLE replicator",
	} {
		a.sql(damage)
		if err := b.TryAccess(b.ctx(), a.up("b"), true); err == nil {
			t.Logf("connections still work after: %s", damage)
		}
		require.NoError(t, a.KeepAccess(a.ctx()), damage)
		require.NoError(t, b.TryAccess(b.ctx(), a.up("b"), true), damage)
		logBefore := log.String()
		require.NoError(t, a.KeepAccess(a.ctx()), damage)
		require.Equal(t, logBefore, log.String(), "a second call must not repair anything after %s", damage)
	}
	require.NotContains(t, a.log(), "ALTER ROLE replicator PASSWORD E")
}

// TestUnmanagedRoleIsLeftAlone verifies that problems with an externally managed role are reported
// but not repaired.
func TestUnmanagedRoleIsLeftAlone(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.UnmanagedRole = true })
	require.NoError(t, a.KeepAccess(a.ctx()))
	a.sql("ALTER ROLE replicator NOLOGIN VALID UNTIL '2001-01-01'")
	err := a.KeepAccess(a.ctx())
	require.ErrorIs(t, err, pg.ErrReplicationRole)
	require.ErrorContains(t, err, "role replicator: lacks LOGIN, password has expired")
	require.Equal(t, "f", a.sql("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'replicator'"))
}

// TestReplicationPasswordIsChanged verifies that nodes can receive a new password one at a time, in
// any order, without interrupting replication.
func TestReplicationPasswordIsChanged(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var log bytes.Buffer
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	b := newStandby(t, "b", a)
	require.NoError(t, a.KeepAccess(a.ctx()))
	change := func(n *node, password string) {
		require.NoError(t, n.Reconfigure(n.ctx(), pgctl.Settings{Parameters: n.cfg.Parameters, HBA: n.cfg.HBA, ReplicationPassword: password}))
	}
	reconnect := func() {
		a.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
		a.sql("INSERT INTO t VALUES (1)")
		b.awaitStreaming(a)
	}
	const second, third = `n3w: p%sw"o\rd # é`, "third"
	change(b, second) // change the standby before the primary
	reconnect()
	change(a, second)
	require.Contains(t, log.String(), "changing the password of the replication role")
	require.NotContains(t, log.String(), "WARN")
	require.NoError(t, b.TryAccess(b.ctx(), a.up("b"), true))
	reconnect()
	passfile, err := os.ReadFile(filepath.Join(b.cfg.StateDir, "passfile"))
	require.NoError(t, err)
	require.True(t, bytes.Contains(passfile, []byte(`n3w\: p%sw"o\\rd # é`)), "the passfile must contain the new password")

	// A controller that starts with a new password still knows the previous one.
	require.NoError(t, b.Close())
	b.cfg.ReplicationPassword = third
	b.open()
	err = b.TryAccess(b.ctx(), a.up("b"), true)
	require.ErrorIs(t, err, pg.ErrPassword, "as the primary, this node would set a password that the other nodes do not have")
	require.ErrorContains(t, err, "accepts the previous replication password")
	reconnect()

	change(a, third) // the role changes now; the standby notices on its next connection
	require.NoError(t, b.TryAccess(b.ctx(), a.up("b"), true))
	reconnect()
	require.Error(t, b.Reconfigure(b.ctx(), pgctl.Settings{ReplicationPassword: "two\nlines"}))
}
