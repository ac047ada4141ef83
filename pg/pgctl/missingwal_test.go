package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestStandbyWithMissingWAL verifies that a standby which would wait for lost WAL forever is reported
// as corrupt, so that it can be re-cloned.
func TestStandbyWithMissingWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", fullSegments)
	for _, lost := range []string{"checkpoint", "later"} {
		b := newStandby(t, lost, a)
		a.sql("CHECKPOINT")
		checkpoint := a.sql("SELECT pg_walfile_name(checkpoint_lsn) FROM pg_control_checkpoint()")
		a.sql("SELECT pg_switch_wal()")
		a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
		flushed := a.status().Flushed
		file := map[string]string{"checkpoint": checkpoint, "later": a.sql("SELECT pg_walfile_name(pg_current_wal_flush_lsn())")}[lost]
		b.await("the standby has replayed all WAL", func() bool { return b.status().Replayed >= flushed })
		require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
		require.NoError(t, os.WriteFile(filepath.Join(b.cfg.DataDir, "pg_wal", file), make([]byte, 16<<20), 0o600))

		if lost == "later" { // pg_rewind itself detects a missing checkpoint
			_, err := b.Rewind(b.ctx(), a.up(lost))
			require.ErrorIs(t, err, pg.ErrRewindImpossible)
		}
		require.ErrorIs(t, b.StartStandby(b.ctx(), pg.Upstream{}), pg.ErrCorrupt, lost)
		require.True(t, b.status().Ended())
	}
}

// TestStandbyWithWALFromBeforeItsRewind covers a WAL volume that has lost its recent writes. Its WAL
// extends beyond the minimum recovery point, but on the former timeline.
func TestStandbyWithWALFromBeforeItsRewind(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", fullSegments)
	b := newStandby(t, "b", a)
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	b.sql("CHECKPOINT")
	a.sql("INSERT INTO t SELECT generate_series(1, 100000)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	wal, saved := filepath.Join(a.cfg.DataDir, "pg_wal"), filepath.Join(a.cfg.StateDir, "saved")
	require.NoError(t, exec.Command("cp", "-a", wal, saved).Run())

	_, err = a.Rewind(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.NoError(t, os.RemoveAll(wal))
	require.NoError(t, os.Rename(saved, wal))
	require.ErrorIs(t, a.StartStandby(a.ctx(), pg.Upstream{}), pg.ErrCorrupt)
}
