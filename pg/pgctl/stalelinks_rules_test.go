package pgctl_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestLinkOfAnUncommittedTablespaceStays imitates a CREATE TABLESPACE that has created its link.
func TestLinkOfAnUncommittedTablespaceStays(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	creator, err := a.connect("postgres")
	require.NoError(t, err)
	t.Cleanup(func() { _ = creator.Conn().Close() })
	require.NoError(t, creator.Exec(a.ctx(), "BEGIN; LOCK pg_tablespace IN ROW EXCLUSIVE MODE").Close())
	link := filepath.Join(a.cfg.DataDir, "pg_tblspc", "99999")
	require.NoError(t, os.Symlink(testbed.Dir(t), link))
	require.Error(t, a.RemoveStaleLinks(a.ctx()))
	require.FileExists(t, link)

	require.NoError(t, creator.Exec(a.ctx(), "ROLLBACK").Close())
	a.await("the cleanup", func() bool { return a.RemoveStaleLinks(a.ctx()) == nil })
	require.NoFileExists(t, link)
}
