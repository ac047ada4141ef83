package pgctl_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// dataChecksums returns the checksums of all files in the data directory.
func (n *node) dataChecksums() map[string]string {
	n.tb.Helper()
	kept := make(map[string]string)
	require.NoError(n.tb, filepath.WalkDir(n.cfg.DataDir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		kept[path] = fmt.Sprintf("%x", sha256.Sum256(text))
		return err
	}))
	return kept
}

// TestRewindNeedsRemovedWAL verifies that a rewind is refused, with the data intact, if the
// subsequent recovery would need WAL that the source has removed.
func TestRewindNeedsRemovedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, fullSegments, func(cfg *pgctl.Config) {
		cfg.Parameters["wal_keep_size"] = "0"
		cfg.Parameters["min_wal_size"], cfg.Parameters["max_wal_size"] = "32MB", "32MB"
	})
	oldest := func() string {
		return b.sql("SELECT min(substr(name, 9)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'")
	}
	first := oldest()
	b.await("the WAL from before the divergence is removed", func() bool {
		for range 3 {
			b.sql("INSERT INTO t VALUES (-1)")
			b.sql("SELECT pg_switch_wal()")
		}
		b.sql("CHECKPOINT")
		return oldest() > first
	})
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	before := a.dataChecksums()
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.ErrorIs(t, err, pg.ErrRewindImpossible)
	require.NotErrorIs(t, err, pg.ErrIncompleteCopy)
	requireFault(t, err, pg.ErrRewindImpossible, a.cfg.DataDir)
	require.ErrorContains(t, err, "needs WAL file ........"+first+", which the server at "+b.up("a").Address()+" no longer has")
	for path, text := range a.dataChecksums() {
		require.Equal(t, before[path], text, path)
	}
	_, err = a.Clone(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
}

// tablespaceDir creates a directory for a tablespace of a node.
func (n *node) tablespaceDir(name string) string {
	n.tb.Helper()
	path := filepath.Join(filepath.Dir(n.cfg.DataDir), name)
	require.NoError(n.tb, os.Mkdir(path, 0o700))
	owner, err := os.Stat(n.cfg.StateDir)
	require.NoError(n.tb, err)
	require.NoError(n.tb, chownLike(path, owner))
	return path
}

func TestTablespaces(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", keepWAL)
	space := a.tablespaceDir("space")
	a.sql("CREATE TABLESPACE far LOCATION '" + space + "'")
	a.sql("CREATE TABLE s(i int) TABLESPACE far; INSERT INTO s VALUES (1); GRANT ALL ON s TO client")

	// A clone must not overwrite a tablespace location that is in use.
	b := newNode(t, "b", keepWAL)
	_, err := b.Clone(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrNotEmpty, space)
	require.ErrorContains(t, err, "tablespace far of the server at "+a.up("b").Address()+" would be copied to "+space)
	_, err = b.OnDisk(b.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
	require.NoDirExists(t, b.cfg.DataDir+".new")
	require.Equal(t, "1", a.sql("SELECT i FROM s"))

	// A CloneCommand can relocate the tablespace, and a rewind keeps each node's location.
	mapped := filepath.Join(filepath.Dir(b.cfg.DataDir), "mapped")
	require.NoError(t, b.Close())
	b.cfg.CloneCommand = []string{
		filepath.Join(b.cfg.BinDir, "pg_basebackup"), "-D", "{dir}", "-d", "{conninfo}", "-X", "stream", "-c", "fast", "-w",
		"--tablespace-mapping=" + space + "=" + b.tablespaceDir("mapped"),
	}
	b.open()
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), anyOf(1, "nobody")))
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	a.sql("INSERT INTO s SELECT generate_series(2, 1000)")
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	b.sql("INSERT INTO s VALUES (-1)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = a.Rewind(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "1,-1", a.sql("SELECT string_agg(i::text, ',') FROM s"))
	require.Equal(t, space, a.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'far'"))
	require.Equal(t, mapped, b.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'far'"))
}

// TestRewindWithANewTablespace verifies that a rewind is refused before it starts if the source has
// a tablespace that was created after the divergence, because pg_rewind cannot create it.
func TestRewindWithANewTablespace(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	b.sql("CREATE TABLESPACE made LOCATION '" + b.tablespaceDir("made") + "'")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	before := a.dataChecksums()
	_, err := a.Rewind(a.ctx(), b.up("a"))
	requireFault(t, err, pg.ErrRewindImpossible, a.cfg.DataDir)
	require.ErrorContains(t, err, "tablespace made at ")
	for path, text := range a.dataChecksums() {
		require.Equal(t, before[path], text, path)
	}
}

// TestRewindWithAnUnreadableFile verifies that a rewind is refused before it starts if the source
// cannot read a file that the dry run does not reach.
func TestRewindWithAnUnreadableFile(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	unreadable := filepath.Join(b.cfg.DataDir, "zz it's private")
	require.NoError(t, os.WriteFile(unreadable, []byte("x"), 0))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	before := a.dataChecksums()
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.ErrorIs(t, err, pg.ErrPermission)
	require.NotErrorIs(t, err, pg.ErrIncompleteCopy)
	require.Equal(t, before, a.dataChecksums())

	require.NoError(t, os.Remove(unreadable))
	a.rejoin(b)
}
