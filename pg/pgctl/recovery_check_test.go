package pgctl_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestRecoveryEnd verifies that the predicted end of crash recovery is at or past the standby's
// position while the primary's WAL is intact, and is before that position after each kind of
// damage.
func TestRecoveryEnd(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const sector, page, segment = 512, 8192, 16 << 20
	a := newPrimary(t, "a", fullSegments)
	b := newStandby(t, "b", a)
	_, err := a.StandbyEnd(a.ctx(), b.up(""))
	require.Error(t, err, "the position of a standby that streams is not final")
	_, err = b.StandbyEnd(b.ctx(), a.up(""))
	require.Error(t, err, "a primary is not a standby")

	// The WAL spans three segments and ends with a record of many pages.
	a.sql("CHECKPOINT; SELECT pg_switch_wal(); INSERT INTO t SELECT generate_series(1, 1000)")
	early := a.status().Flushed - 3*page
	earlyFile := a.sql("SELECT pg_walfile_name('" + early.String() + "')")
	a.sql("SELECT pg_switch_wal()")
	a.sql("SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))")
	flushed := a.status().Flushed
	lastFile := a.sql("SELECT pg_walfile_name('" + flushed.String() + "')")
	b.await("the standby has all WAL", func() bool { return b.status().Held().LSN >= flushed })
	a.crash()
	var held pg.Position
	a.await("the standby's position is final", func() bool {
		held, err = a.StandbyEnd(a.ctx(), b.up(""))
		return err == nil
	})
	require.GreaterOrEqual(t, held.LSN, flushed)

	// endWith returns the end of recovery while part of a WAL file is zeroed.
	endWith := func(file string, from pg.LSN, size int) pg.Position {
		path := filepath.Join(a.cfg.DataDir, "pg_wal", file)
		intact, err := os.ReadFile(path)
		require.NoError(t, err)
		offset := int(from % segment)
		require.NoError(t, os.WriteFile(path, []byte(string(intact[:offset])+strings.Repeat("\x00", size)+string(intact[offset+size:])), 0o600))
		end, err := a.RecoveryEnd(a.ctx())
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, intact, 0o600))
		return end
	}
	intact := endWith(lastFile, 0, 0)
	require.GreaterOrEqual(t, intact.Compare(held), 0)
	require.LessOrEqual(t, endWith(earlyFile, early, sector).LSN, early+sector, "a sector in an earlier segment")
	cut := flushed/page*page - 2*page
	require.Equal(t, cut, endWith(lastFile, cut, 4*page).LSN, "an incomplete record counts up to its first missing page")
	require.Less(t, endWith(lastFile, cut+sector, sector).LSN, cut, "a record with a wrong checksum does not count")

	// Verify the prediction: PostgreSQL writes its end-of-recovery checkpoint at that position.
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "0", a.sql("SELECT checkpoint_lsn - '"+intact.LSN.String()+"' FROM pg_control_checkpoint()"))
}
