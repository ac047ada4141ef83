package pgctl_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// readable configures a server that writes to the archive, reads from it, and retains no extra WAL.
func (a archive) readable(cfg *pgctl.Config) {
	a.command(cfg)
	cfg.Archive.RestoreCommand = "cp " + string(a) + "/%f %p"
	cfg.Parameters["wal_keep_size"] = "0"
}

func (a archive) path(name string) string { return filepath.Join(string(a), name) }

// removeOldWAL makes a primary archive and remove all of the WAL that it has written so far.
func (a archive) removeOldWAL(n *node) {
	n.tb.Helper()
	last := n.switchSegment()
	n.await(last+" is removed", func() bool {
		a.awaitArchived(n, n.switchSegment())
		n.sql("CHECKPOINT")
		_, err := os.Stat(filepath.Join(n.cfg.DataDir, "pg_wal", last))
		return err != nil
	})
}

// promoteTo promotes a standby and lets it accept commits without standbys.
func (n *node) promoteTo(timeline pg.Timeline) {
	n.tb.Helper()
	require.NoError(n.tb, n.Fence(n.ctx()))
	_, err := n.Promote(n.ctx(), warrant{}, timeline, pg.Position{})
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.SetSync(n.ctx(), pg.SyncSetting{}))
	require.NoError(n.tb, n.OpenGate(n.ctx()))
}

func (n *node) values() string {
	n.tb.Helper()
	return n.sql("SELECT string_agg(DISTINCT i::text, ',') FROM t WHERE i > 1") // switchSegment inserts a 1
}

// TestCatchUpIgnoresAbandonedWAL uses an archive that also has the WAL of a deposed primary beyond
// the switch point, and a newer timeline of a restored copy. The first read of each file fails.
func TestCatchUpIgnoresAbandonedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.readable)
	unreliable := func(cfg *pgctl.Config) {
		cfg.Archive.RestoreCommand = "! mkdir " + place.path("%f.tried") + " 2>/dev/null && " + cfg.Archive.RestoreCommand
	}
	b, c, restored := newStandby(t, "b", a, place.readable), newStandby(t, "c", a, place.readable, unreliable), newStandby(t, "d", a, place.readable)
	a.sql("INSERT INTO t VALUES (2)")
	c.awaitStreaming(a)
	require.NoError(t, c.Fence(c.ctx()))
	a.switchSegment()
	a.sql("INSERT INTO t SELECT 3 FROM generate_series(1, 40000)")
	b.awaitStreaming(a)
	b.promoteTo(3)
	a.switchSegment() // two promotions in one segment can archive different .partial files of the same name
	restored.awaitStreaming(a)
	restored.promoteTo(4)
	for _, abandoned := range []*node{a, restored} {
		abandoned.sql("INSERT INTO t VALUES (9)")
		abandoned.switchSegment()
		place.awaitArchived(abandoned, abandoned.switchSegment())
		require.NoError(t, abandoned.Stop(abandoned.ctx(), pg.StopFast))
	}
	b.sql("INSERT INTO t VALUES (4)")
	place.removeOldWAL(b)
	own, err := c.Position(c.ctx())
	require.NoError(t, err)
	require.ErrorIs(t, c.CheckStream(c.ctx(), b.up("c"), own), pg.ErrWALRemoved)

	require.NoError(t, c.CatchUp(c.ctx(), b.up("c")))
	require.True(t, c.status().Ended(), "a running server could advance after it has reported its position")
	require.NoError(t, c.Fence(c.ctx()))
	own, err = c.Position(c.ctx())
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(3), own.Timeline)
	require.Equal(t, "2,3,4", c.values())
	require.Empty(t, c.sql("SHOW restore_command"))
	require.NoFileExists(t, filepath.Join(c.cfg.DataDir, "pg_wal", "00000004.history"))
	require.NoError(t, c.CheckStream(c.ctx(), b.up("c"), own))
	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	require.ErrorIs(t, c.CatchUp(c.ctx(), b.up("c")), pg.ErrNotFenced)
	c.awaitStreaming(b)

	require.NoError(t, a.Fence(a.ctx()))
	require.ErrorIs(t, a.CatchUp(a.ctx(), b.up("a")), pg.ErrDiverged)
}

// TestCatchUpRejectsABrokenChain replaces each of the required segments in turn.
func TestCatchUpRejectsABrokenChain(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place, foreign := newArchive(t), newArchive(t)
	a := newPrimary(t, "a", place.readable)
	b, twin := newStandby(t, "b", a, place.readable), newStandby(t, "c", a, foreign.command)
	a.switchSegment()
	a.sql("INSERT INTO t VALUES (2)")
	twin.awaitStreaming(a)
	require.NoError(t, twin.Stop(twin.ctx(), pg.StopFast))
	require.NoError(t, twin.StartPrimary(twin.ctx(), warrant{}, pg.SyncSetting{})) // on the same timeline
	require.NoError(t, twin.OpenGate(twin.ctx()))
	a.sql("INSERT INTO t VALUES (3)")
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	own, err := b.Position(b.ctx())
	require.NoError(t, err)
	var segments []string
	for range 3 {
		twin.sql("INSERT INTO t SELECT 9 FROM generate_series(1, 100)")
		name := a.switchSegment()
		require.Equal(t, name, twin.switchSegment())
		foreign.awaitArchived(twin, name)
		segments = append(segments, name)
	}
	place.removeOldWAL(a)

	for _, name := range segments {
		good, err := os.ReadFile(place.path(name))
		require.NoError(t, err)
		other, err := os.ReadFile(foreign.path(name))
		require.NoError(t, err)
		for what, content := range map[string][]byte{"missing": nil, "foreign": other, "truncated": good[:len(good)/2], "zeroed": make([]byte, len(good))} {
			require.NoError(t, os.Remove(place.path(name)))
			if content != nil {
				b.place(place.path(name), string(content))
			}
			require.ErrorIs(t, b.CatchUp(b.ctx(), a.up("b")), pg.ErrRestoreCommand, "%s is %s", name, what)
			b.place(place.path(name), string(good))
		}
	}
	require.True(t, b.status().IsStandby(), "the server must keep serving reads")
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	after, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, own, after, "a failed attempt must not add WAL")

	require.NoError(t, b.CatchUp(b.ctx(), a.up("b")))
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
	require.Equal(t, "2,3", b.values())
}

// withoutWAL returns a command that restores a backup as backup tools do, without any WAL.
func withoutWAL(backup string) []string {
	return []string{"sh", "-c", "cp -a " + backup + "/. {dir} && rm -r {dir}/pg_wal/*"}
}

// cloneWith replaces the controller's settings, and clones the source.
func (n *node) cloneWith(source *node, command []string, restoreCommand string) error {
	n.tb.Helper()
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
	require.NoError(n.tb, n.Close())
	n.cfg.CloneCommand, n.cfg.Archive.RestoreCommand = command, restoreCommand
	n.open()
	require.NoError(n.tb, n.ReleaseRejoin(n.ctx()))
	_, err := n.Clone(n.ctx(), source.up(n.name))
	return err
}

func TestCloneFromAnOldBackup(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.readable)
	backup := a.baseBackup()
	a.sql("INSERT INTO t VALUES (2)")
	b := newStandby(t, "b", a, place.readable)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	a.sql("INSERT INTO t VALUES (3)")
	place.removeOldWAL(a)

	complete, restore := []string{"cp", "-a", backup + "/.", "{dir}"}, b.cfg.Archive.RestoreCommand
	require.ErrorIs(t, b.cloneWith(a, complete, ""), pg.ErrWALRemoved)
	require.ErrorIs(t, b.cloneWith(a, withoutWAL(backup), "false"), pg.ErrRestoreCommand)
	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, "2", b.values(), "a clone that cannot catch up must not replace the data")

	for _, command := range [][]string{complete, withoutWAL(backup)} {
		require.NoError(t, b.cloneWith(a, command, restore))
		require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
		b.awaitStreaming(a)
		require.Equal(t, "2,3", b.values())
	}
}

// TestCloneRejectsABackupOfAbandonedWAL uses backups that a deposed primary finished after the switch
// point. One of them started before it.
func TestCloneRejectsABackupOfAbandonedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	start, stop := "pg_backup_start('test', true)", "pg_backup_stop(false)"
	if a.status().Version < 150000 {
		start, stop = "pg_start_backup('test', true, false)", "pg_stop_backup(false, false)"
	}
	session, err := a.connect("postgres")
	require.NoError(t, err)
	defer session.Close(a.ctx()) //nolint:errcheck // a failed close loses no data
	_, err = session.Exec(a.ctx(), "SELECT "+start).ReadAll()
	require.NoError(t, err)
	b.awaitStreaming(a)
	b.promoteTo(2)
	late := a.baseBackup()
	results, err := session.Exec(a.ctx(), "SELECT labelfile FROM "+stop).ReadAll()
	require.NoError(t, err)

	require.ErrorIs(t, c.cloneWith(b, withoutWAL(late), ""), pg.ErrDiverged)
	c.place(filepath.Join(late, "backup_label"), string(results[0].Rows[0][0]))
	require.ErrorIs(t, c.cloneWith(b, withoutWAL(late), ""), pg.ErrDiverged)
}
