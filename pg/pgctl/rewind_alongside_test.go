package pgctl_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// tablesDigest summarizes the tables of divergeWidely.
const tablesDigest = `SELECT md5(string_agg(name || i || v, '' ORDER BY name, i, v)) FROM (
 SELECT 'same' AS name, * FROM same UNION ALL SELECT 'grows', * FROM grows UNION ALL SELECT 'shrinks', * FROM shrinks
 UNION ALL SELECT 'late', * FROM late UNION ALL SELECT 'still', * FROM still) AS rows`

// divergeWidely returns a stopped former primary and its successor, whose files differ in every way
// that pg_rewind distinguishes, and the former primary's tablesDigest.
func divergeWidely(t *testing.T, edit ...func(*pgctl.Config)) (old, promoted *node, digest string) {
	t.Helper()
	a := newPrimary(t, "a", append(edit, keepWAL)...)
	for _, name := range []string{"same", "grows", "shrinks", "late", "still", "dropped", "dropped_late"} {
		a.sql("CREATE TABLE " + name + " WITH (fillfactor = 80) AS SELECT i, md5(i::text) AS v FROM generate_series(1, 10000) AS i")
	}
	b := newStandby(t, "b", a, append(edit, keepWAL)...)
	require.NoError(t, b.Fence(b.ctx()))
	a.sql("UPDATE same SET v = 'a' WHERE i % 700 = 0; UPDATE shrinks SET v = 'a' WHERE i % 900 = 0; CREATE TABLE only_a AS SELECT 1")
	a.sql("DELETE FROM grows WHERE i > 5000")
	a.sql("VACUUM grows")
	digest = a.sql(tablesDigest)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	b.sql("UPDATE same SET v = 'b' WHERE i % 1100 = 0; INSERT INTO grows SELECT i, v FROM grows; DELETE FROM shrinks WHERE i > 3000; DROP TABLE dropped")
	b.sql("VACUUM shrinks")
	b.sql("CHECKPOINT")
	return a, b, digest
}

// requireDigest starts the node without an upstream, waits for a tablesDigest, and stops it again.
func (n *node) requireDigest(digest string) {
	n.tb.Helper()
	require.NoError(n.tb, n.StartStandby(n.ctx(), pg.Upstream{}))
	require.NoError(n.tb, n.Fence(n.ctx()))
	n.await("the tables have the expected rows", func() bool { return n.sql(tablesDigest) == digest })
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
}

// beforeEffect reopens the controller with a hook.
func (n *node) beforeEffect(hook func(name string)) {
	n.tb.Helper()
	require.NoError(n.tb, n.Close())
	n.cfg.Hooks().Before = hook
	n.open()
}

func TestRewindBeside(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b, _ := divergeWidely(t)
	before := a.dataChecksums()
	changed := false
	a.beforeEffect(func(name string) {
		if name == "outline" && !changed { // the dry run has not seen these changes
			changed = true
			b.sql("DELETE FROM late WHERE i > 100; DROP TABLE dropped_late")
			b.sql("VACUUM late")
		}
		if name == "write rewound.json" { // pg_rewind has not copied this WAL
			b.sql("INSERT INTO late VALUES (0, 'b')")
		}
	})
	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.True(t, disk.Kept)
	require.ErrorIs(t, a.StartStandby(a.ctx(), b.up("a")), pg.ErrIncompleteCopy)
	require.NoError(t, a.TakeBack(a.ctx()))
	a.requireNothingKept()
	require.Equal(t, before, a.dataChecksums())

	unchanged := filepath.Join(a.cfg.DataDir, b.sql("SELECT pg_relation_filepath('still')"))
	file, err := os.Stat(unchanged)
	require.NoError(t, err)
	flushed := b.status().Flushed
	end, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(2), end.Timeline)
	require.GreaterOrEqual(t, end.LSN, flushed)
	digest := b.sql(tablesDigest)
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	require.NoError(t, a.GiveUp(a.ctx()))
	a.requireNothingKept()
	require.NoFileExists(t, filepath.Join(a.cfg.StateDir, "rewound.json"))
	merged, err := os.Stat(unchanged)
	require.NoError(t, err)
	require.True(t, os.SameFile(file, merged), "an unchanged file must not be copied")
	a.requireDigest(digest) // without the source
}

// TestRewindBesideWithLinks covers a tablespace and a separate WAL directory.
func TestRewindBesideWithLinks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := divergeWithLinks(t, func(string) {})
	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.GiveUp(a.ctx()))
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	a.requireOwnLayout()
}

// TestRewindBesideIsInterrupted verifies that no byte of the data changes if the rewind is canceled
// or loses its source.
func TestRewindBesideIsInterrupted(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b, _ := divergeWidely(t)
	before := a.dataChecksums()
	for _, at := range []string{"outline", "write rewound.json", "make pgsql_tmp.pghad.fetched"} {
		ctx, cancel := context.WithCancel(a.ctx())
		a.beforeEffect(func(name string) {
			if name == at {
				cancel()
			}
		})
		_, err := a.RewindBeside(ctx, b.up("a"))
		require.ErrorIs(t, err, context.Canceled, at)
		a.requireNothingKept()
		require.Equal(t, before, a.dataChecksums(), at)
	}
	a.beforeEffect(func(name string) {
		if name == "write rewound.json" {
			b.crash()
		}
	})
	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.ErrorIs(t, err, pg.ErrUnreachable)
	a.requireNothingKept()
	require.Equal(t, before, a.dataChecksums())
}

// TestRewindBesideOnASmallDisk uses a data directory that is a mount point without room for a clone.
func TestRewindBesideOnASmallDisk(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.InitArgs = append(fullSegmentArgs(), "--wal-segsize=1") // keeps pg_wal small
		mountTmpfs(t, cfg.DataDir, 250)
		if os.Geteuid() == 0 {
			require.NoError(t, exec.CommandContext(t.Context(), "chown", "postgres:", cfg.DataDir).Run())
		}
	})
	a.sql("CREATE TABLE big WITH (fillfactor = 10) AS SELECT i, repeat('x', 500) FROM generate_series(1, 16000) AS i")
	a.sql("VACUUM FREEZE big")
	a.sql("CHECKPOINT")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Fence(b.ctx()))
	a.sql("UPDATE big SET i = 0 WHERE ctid = '(7,1)'")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	_, err = a.CloneBeside(a.ctx(), b.up("a"))
	require.ErrorIs(t, err, pg.ErrDiskFull)

	before, full := a.dataChecksums(), filepath.Join(a.cfg.DataDir, "pgsql_tmp.pghad.full")
	fill := func() { require.Error(t, os.WriteFile(full, make([]byte, 250<<20), 0o600)) }
	tools := 0
	a.beforeEffect(func(name string) {
		if name == "run pg_rewind" {
			if tools++; tools == 2 {
				fill()
			}
		}
	})
	for _, found := range []string{"by pg_rewind", "in advance"} {
		_, err = a.RewindBeside(a.ctx(), b.up("a"))
		require.ErrorIs(t, err, pg.ErrDiskFull, found)
		require.NoError(t, os.Remove(full))
		require.Equal(t, before, a.dataChecksums(), found)
		fill()
	}
	require.NoError(t, os.Remove(full))

	_, err = a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.GiveUp(a.ctx()))
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "16000|1", a.sql("SELECT count(*) || '|' || min(i) FROM big"))
}

// TestAgentKilledInRewindBeside verifies that the next agent finds either the old or the rewound data.
func TestAgentKilledInRewindBeside(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a, b, old := divergeWidely(t)
	by := runners(false)[0]
	by.step = 13 // the outline has many directories
	killTest{n: a, by: by, agentJob: agentJob{Work: "rewind-beside", Up: b.up("a")}, finish: func() {
		require.NoError(t, a.TakeBack(a.ctx()))
		a.requireNothingKept()
		a.requireDigest(old)
	}}.run(t)
	require.NoError(t, os.RemoveAll(filepath.Dir(a.cfg.DataDir)+"/image"))

	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	rewound := b.sql(tablesDigest)
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	by.step = 4
	killTest{n: a, by: by, agentJob: agentJob{Work: "give-up"}, finish: func() {
		require.NoError(t, a.GiveUp(a.ctx()))
		a.requireNothingKept()
		a.requireDigest(rewound)
	}}.run(t)
}

// TestOutlineCannotBeStarted verifies that PostgreSQL itself refuses data that has not been merged.
func TestOutlineCannotBeStarted(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err := a.RewindBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, os.Remove(filepath.Join(a.cfg.StateDir, "clone.json")))
	require.Error(t, a.StartStandby(a.ctx(), b.up("a")))
	require.Contains(t, a.log(), "recovery.conf")
}
