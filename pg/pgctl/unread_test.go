package pgctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestUpgradeFindsUnreadChanges verifies that an upgrade reports as unread exactly the changes that
// a consumer would receive.
func TestUpgradeFindsUnreadChanges(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates, func(cfg *pgctl.Config) {
		cfg.Parameters["wal_level"], cfg.Parameters["wal_compression"] = "logical", "on"
	})
	a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
	a.sql("SELECT pg_create_physical_replication_slot('barman')")
	a.sql("SELECT pg_create_physical_replication_slot('pghad_b')")
	a.sql("CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1' PUBLICATION p WITH (connect = false)")
	upgrade, err := major.New(a.ctx(), major.Config{DataDir: a.cfg.DataDir, SocketDir: a.cfg.StateDir, Port: a.cfg.Port, Superuser: "postgres"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, upgrade.Close()) })
	check := func() major.Replication {
		found, err := upgrade.CheckReplication(a.ctx())
		require.NoError(t, err)
		return found
	}
	const consume = "SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)"

	named := []string{"barman"}
	if atoi(t, a.sql("SHOW server_version_num")) < 170000 {
		named = append(named, "cdc")
	}
	warnings := check().Warnings
	require.Len(t, warnings, len(named))
	for i, name := range named {
		require.Contains(t, warnings[i], name)
	}

	for statement, unread := range map[string]bool{
		"INSERT INTO t VALUES (1)":                                 true,
		"INSERT INTO t SELECT generate_series(1, 5000); ANALYZE t": true,
		"BEGIN; SAVEPOINT s; INSERT INTO t VALUES (1); COMMIT":     true,
		"TRUNCATE t": true,
		"SELECT pg_logical_emit_message(true, 'app', 'x')":   true,
		"SELECT pg_logical_emit_message(false, 'app', 'x')":  true,
		"SELECT pg_logical_emit_message(true, 'pghad', 'x')": false,
		"BEGIN; INSERT INTO t VALUES (1); ROLLBACK":          false,
		"ANALYZE":         false,
		"CREATE ROLE new": false,
	} {
		a.sql(consume)
		a.sql("CHECKPOINT") // the next change has a full-page image
		a.sql(statement)
		a.sql("CHECKPOINT")
		require.Equal(t, unread, len(check().Unread) > 0, statement)
	}

	// The slot confirms a position between a change and its commit.
	conn, err := a.connect("postgres")
	require.NoError(t, err)
	_, err = conn.Exec(a.ctx(), "BEGIN; INSERT INTO t VALUES (1)").ReadAll()
	require.NoError(t, err)
	a.sql("CHECKPOINT")
	a.sql(consume)
	require.Empty(t, check().Unread)
	_, err = conn.Exec(a.ctx(), "COMMIT").ReadAll()
	require.NoError(t, err)

	require.NoError(t, upgrade.StopWrites(a.ctx(), false))
	a.await("the shutdown", func() bool { return a.status().Ended() })
	unread, err := upgrade.Unread()
	require.NoError(t, err)
	require.Equal(t, []string{"cdc"}, unread)
}
