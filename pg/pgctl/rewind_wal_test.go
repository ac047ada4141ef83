package pgctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// divergeAfterSpreadCheckpoint returns a stopped former primary and its successor. The record of
// their last common checkpoint is several segments after its redo point, and only the former primary
// still has those segments.
func divergeAfterSpreadCheckpoint(t *testing.T) (old, promoted *node) {
	t.Helper()
	a := newPrimary(t, "a", keepWAL, func(cfg *pgctl.Config) {
		cfg.Parameters["checkpoint_timeout"], cfg.Parameters["max_wal_size"] = "1d", "100GB"
		cfg.Parameters["bgwriter_lru_maxpages"] = "0"
	})
	b := newStandby(t, "b", a, func(cfg *pgctl.Config) { cfg.Parameters["wal_keep_size"] = "0" })
	fillSegments := func() {
		for range 3 {
			a.sql("INSERT INTO t VALUES (1)")
			a.sql("SELECT pg_switch_wal()")
		}
	}
	a.sql("ALTER ROLE client SUPERUSER; INSERT INTO t SELECT 0 FROM generate_series(1, 200000)")
	backup, err := a.connect("client")
	require.NoError(t, err)
	defer backup.Close(a.ctx()) //nolint:errcheck // the server has stopped
	start, writing := "SELECT pg_backup_start('spread', false)", "= 'CheckpointWriteDelay'"
	if atoi(t, a.sql("SHOW server_version_num")) < 150000 {
		start, writing = "SELECT pg_start_backup('spread', false, false)", "IS DISTINCT FROM 'CheckpointerMain'"
	}
	checkpoint := backup.Exec(a.ctx(), start)
	a.await("the checkpoint is writing", func() bool {
		return a.sql("SELECT wait_event "+writing+" FROM pg_stat_activity WHERE backend_type = 'checkpointer'") == "t"
	})
	fillSegments()
	// CHECKPOINT would also finish it, but would then write another one.
	a.sql("ALTER SYSTEM SET checkpoint_completion_target = 0")
	a.sql("SELECT pg_reload_conf()")
	_, err = checkpoint.ReadAll()
	require.NoError(t, err)
	redo := a.sql("SELECT redo_wal_file FROM pg_control_checkpoint()")
	require.NotEqual(t, redo, a.sql("SELECT pg_walfile_name(checkpoint_lsn) FROM pg_control_checkpoint()"))
	fillSegments()
	a.sql("INSERT INTO t VALUES (1)")
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	a.sql("INSERT INTO t VALUES (100)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	b.sql("CHECKPOINT")
	require.NoFileExists(t, b.walFile(redo))
	return a, b
}

func TestRewindAfterSpreadCheckpoint(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := divergeAfterSpreadCheckpoint(t)
	a.rejoinByRewind(b)
	require.Equal(t, "7", a.sql("SELECT sum(i) FROM t"))
}

func TestRewindBesideAfterSpreadCheckpoint(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := divergeAfterSpreadCheckpoint(t)
	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.GiveUp(a.ctx()))
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "7", a.sql("SELECT sum(i) FROM t"))
}
