package pgctl_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestTakeOver verifies that a controller can take over a server that another agent left running,
// and can hand it back without stopping it.
func TestTakeOver(t *testing.T) {
	t.Parallel()
	before := newNode(t, "before")
	require.NoError(t, before.Init(before.ctx()))
	require.NoError(t, before.StartPrimary(before.ctx(), warrant{}, pg.SyncSetting{}))
	before.sql("CREATE TABLE t(i int); INSERT INTO t VALUES (7)")
	const rules = "local all all trust\n"
	before.place(filepath.Join(before.cfg.DataDir, "pg_hba.conf"), rules)
	require.NoError(t, before.Close())

	a := newNode(t, "a", func(cfg *pgctl.Config) {
		cfg.DataDir, cfg.Port, cfg.SocketDir = before.cfg.DataDir, before.cfg.Port, before.cfg.StateDir
	})
	configFile := ""
	require.NoError(t, pgctl.Inspect(a.cfg).CheckTakeOver(configFile))
	require.Equal(t, "7", before.sql("SELECT i FROM t"))
	require.NoError(t, a.TakeOver(a.ctx(), configFile))
	require.Equal(t, pg.ProcessStopped, a.status().Process)
	require.NoError(t, a.TakeOver(a.ctx(), configFile), "again")
	require.NoError(t, a.Adopt(a.ctx(), configFile))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "7", before.sql("SELECT i FROM t"))
	require.Equal(t, rules, a.read("pg_hba.conf.old"))

	require.ErrorContains(t, pgctl.GiveBack(a.cfg, configFile), "in use by another controller")
	require.NoError(t, a.Close())
	require.NoError(t, pgctl.GiveBack(a.cfg, configFile))
	require.NoError(t, pgctl.GiveBack(a.cfg, configFile), "again")
	require.Equal(t, rules, a.read("pg_hba.conf"))
	require.NotContains(t, a.read("postgresql.conf"), "pghad.conf")
	before.await("the server reloads its original configuration", func() bool {
		return before.sql("SELECT coalesce(current_setting('pghad.revision', true), '')") == ""
	})
	require.Equal(t, "7", before.sql("SELECT i FROM t"))
	a.open()
	before.open()
}

func TestAdoptionRemembersTheSynchronousStandbys(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a")
	require.NoError(t, a.Init(a.ctx()))
	a.place(filepath.Join(a.cfg.DataDir, "postgresql.conf"), "synchronous_standby_names = 'overridden'\n")
	a.place(filepath.Join(a.cfg.DataDir, "postgresql.auto.conf"), "synchronous_standby_names = 'ANY 1 (x, y)'\n")
	for range 2 { // The first call removes the setting from the files.
		require.NoError(t, a.Adopt(a.ctx(), ""))
		disk, err := a.OnDisk(a.ctx())
		require.NoError(t, err)
		require.Equal(t, "ANY 1 (x, y)", disk.FormerSync)
	}
}
