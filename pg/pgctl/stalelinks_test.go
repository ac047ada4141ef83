package pgctl_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// tablespaceLinks returns the names in pg_tblspc.
func (n *node) tablespaceLinks() (names []string) {
	n.tb.Helper()
	entries, err := os.ReadDir(filepath.Join(n.cfg.DataDir, "pg_tblspc"))
	require.NoError(n.tb, err)
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// addStaleLink adds a second link to the only tablespace, as crash recovery can, and returns its path.
func (n *node) addStaleLink(oid string) string {
	n.tb.Helper()
	dir := filepath.Join(n.cfg.DataDir, "pg_tblspc")
	target, err := os.Readlink(filepath.Join(dir, n.tablespaceLinks()[0]))
	require.NoError(n.tb, err)
	require.NoError(n.tb, os.Symlink(target, filepath.Join(dir, oid)))
	return filepath.Join(dir, oid)
}

func TestPromotionRemovesStaleLinks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	create := "CREATE TABLESPACE far LOCATION '" + a.tablespaceDir("space") + "'"
	a.sql(create)
	a.sql("DROP TABLESPACE far")
	a.sql(create)
	a.sql("CREATE TABLE s(i int) TABLESPACE far; INSERT INTO s VALUES (1)")
	live := a.tablespaceLinks()
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.Fence(a.ctx()))
	a.await("recovery has left the link of the dropped tablespace", func() bool { return len(a.tablespaceLinks()) == 2 })

	a.promoteTo(2)
	a.await("the stale link is removed", func() bool { return len(a.tablespaceLinks()) < 2 })
	a.sql("CHECKPOINT")
	require.Equal(t, live, a.tablespaceLinks())
	require.Equal(t, "1", a.sql("SELECT i FROM s"))
}

func TestRewindWithAStaleLinkOnTheSource(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := divergeWithLinks(t, func(string) {})
	// The promotion lists the links before its checkpoint, so it does not see the one added here.
	b.await("the first checkpoint", func() bool { return b.sql("SELECT timeline_id FROM pg_control_checkpoint()") == "2" })
	link := b.addStaleLink("16000")
	before := a.dataChecksums()
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.ErrorContains(t, err, "pg_tblspc/16000 belongs to no tablespace")
	require.NotErrorIs(t, err, pg.ErrRewindImpossible, "a clone would fail too")
	require.Equal(t, before, a.dataChecksums())

	require.NoError(t, os.Remove(link))
	a.rejoinByRewind(b)
	a.requireOwnLayout()
}

// TestRejoinWithAStaleLink verifies that each way to re-clone a node accepts two links to one
// location, in either order, and that each way to rewind it is refused.
func TestRejoinWithAStaleLink(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, c := range map[string]struct {
		oid   string
		clone func(a, b *node)
	}{
		"retained": {"16000", func(a, b *node) {
			a.retain("old", false)
			dir := a.retain("old", true)
			a.rejoinByClone(b)
			require.Equal(a.tb, "11", a.queryRetained(dir, "SELECT sum(i) FROM s"))
			require.NoError(a.tb, a.Stop(a.ctx(), pg.StopFast))
		}},
		"alongside": {"17000", func(a, b *node) {
			for _, end := range []func() error{func() error { return a.TakeBack(a.ctx()) }, func() error { return a.GiveUp(a.ctx()) }} {
				require.Len(a.tb, a.tablespaceLinks(), 2)
				_, err := a.CloneBeside(a.ctx(), b.up("a"))
				require.NoError(a.tb, err)
				require.NoError(a.tb, end())
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := divergeWithLinks(t, func(string) {})
			live := a.tablespaceLinks()
			a.addStaleLink(c.oid)
			_, err := a.Rewind(a.ctx(), b.up("a"))
			requireFault(t, err, pg.ErrRewindImpossible, a.cfg.DataDir)
			require.ErrorContains(t, err, "both lead to")
			_, err = a.RewindBeside(a.ctx(), b.up("a"))
			require.ErrorContains(t, err, "both lead to")

			c.clone(a, b)
			require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
			a.awaitStreaming(b)
			a.requireOwnLayout()
			require.Equal(t, live, a.tablespaceLinks())
		})
	}
}
