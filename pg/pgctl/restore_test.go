package pgctl_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// restoreFixture is a primary with an archive and a base backup of its empty table t.
type restoreFixture struct {
	t       *testing.T
	archive archive
	primary *node
	backup  pitr.Backup
}

func twoPhase(cfg *pgctl.Config) { cfg.Parameters["max_prepared_transactions"] = "1" }

func newRestoreFixture(t *testing.T) *restoreFixture {
	t.Helper()
	f := &restoreFixture{t: t, archive: newArchive(t)}
	f.primary = newPrimary(t, "a", f.archive.command, twoPhase)
	f.backup = pitr.Backup{Command: []string{"cp", "-a", f.primary.baseBackup() + "/.", "{dir}"}, RestoreCommand: "cp " + string(f.archive) + "/%f %p"}
	return f
}

func (f *restoreFixture) to(target, value string) pitr.Backup {
	backup := f.backup
	backup.Target, backup.Value = target, value
	return backup
}

// restore recovers a new node and starts it as the primary.
func (f *restoreFixture) restore(backup pitr.Backup) *node {
	f.t.Helper()
	n := newNode(f.t, "b", twoPhase)
	require.NoError(f.t, n.Restore(n.ctx(), backup))
	require.NoError(f.t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	return n
}

// rows returns the distinct values in the table after a restore. switchSegment inserts a 1.
func (f *restoreFixture) rows(backup pitr.Backup) string {
	f.t.Helper()
	n := f.restore(backup)
	rows := n.sql("SELECT string_agg(i::text, ',' ORDER BY i) FROM (SELECT DISTINCT i FROM t) s")
	require.NoError(f.t, n.Stop(n.ctx(), pg.StopImmediate))
	return rows
}

func (f *restoreFixture) fail(backup pitr.Backup) error {
	f.t.Helper()
	n := newNode(f.t, "b", twoPhase)
	err := n.Restore(n.ctx(), backup)
	require.Error(f.t, err)
	require.ErrorIs(f.t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrIncompleteCopy)
	return err
}

// retire archives the WAL of the primary and stops it.
func (f *restoreFixture) retire() {
	f.t.Helper()
	f.archive.awaitArchived(f.primary, f.primary.switchSegment())
	require.NoError(f.t, f.primary.Stop(f.t.Context(), pg.StopFast))
}

// promote makes a stopped node the archiving primary of a timeline, as an election does.
func (f *restoreFixture) promote(n *node, timeline pg.Timeline) {
	f.t.Helper()
	require.NoError(f.t, n.StartStandby(n.ctx(), pg.Upstream{}))
	require.NoError(f.t, n.Fence(n.ctx()))
	_, err := n.Promote(n.ctx(), warrant{}, timeline, pg.Position{})
	require.NoError(f.t, err)
	require.NoError(f.t, n.OpenGate(n.ctx()))
	f.primary = n
}

// branch replaces the stopped primary with a node that is created by point-in-time recovery.
func (f *restoreFixture) branch(backup pitr.Backup) {
	f.t.Helper()
	n := newNode(f.t, "b", twoPhase, f.archive.command)
	require.NoError(f.t, n.Restore(n.ctx(), backup))
	disk, err := n.OnDisk(n.ctx())
	require.NoError(f.t, err)
	f.promote(n, disk.Timeline+1)
}

// mark is a point in the WAL, expressed as each kind of recovery target.
type mark struct{ time, lsn, name, xid string }

func (f *restoreFixture) insert(value string) mark {
	n := f.primary
	m := mark{name: "after " + value, xid: n.sql("INSERT INTO t VALUES (" + value + ") RETURNING txid_current()")}
	m.lsn = n.sql("SELECT pg_current_wal_insert_lsn()")
	n.sql("SELECT pg_create_restore_point('" + m.name + "')")
	m.time = n.sql("SELECT clock_timestamp()")
	return m
}

func TestRestoreChoosesTheTimelineOfTheTarget(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	f := newRestoreFixture(t)
	first, second, third := f.insert("1"), f.insert("2"), f.insert("3")
	f.primary.sql("SELECT pg_create_restore_point('twice')")
	for range 50 { // transaction IDs that the branches do not reach
		f.primary.sql("SELECT txid_current()")
	}
	f.primary.sql("BEGIN; INSERT INTO t VALUES (4); CREATE TABLE u(); DROP TABLE u; PREPARE TRANSACTION 'p'")
	prepared := f.primary.sql("SELECT transaction FROM pg_prepared_xacts")
	f.primary.sql("COMMIT PREPARED 'p'")
	f.retire()
	beyond := time.Now().Format(time.RFC3339Nano)

	f.branch(f.to("time", first.time))
	f.primary.sql("SELECT pg_create_restore_point('twice')")
	branched := f.insert("10")
	f.insert("11")
	f.retire()
	f.branch(f.to("time", second.time))
	f.insert("20")
	f.retire()

	require.Equal(t, "1,2", f.rows(f.to("time", second.time)))
	require.Equal(t, "1,2", f.rows(f.to("name", second.name)))
	require.Equal(t, "1,2", f.rows(f.to("lsn", second.lsn)))
	require.Equal(t, "1,2,3,4", f.rows(f.to("xid", prepared)))
	require.Equal(t, "1,10", f.rows(f.to("time", branched.time)))
	require.Equal(t, "1,10", f.rows(f.to("name", branched.name)))
	require.Equal(t, "1,2,20", f.rows(f.backup))
	require.Empty(t, f.rows(f.to("immediate", "")))

	require.ErrorIs(t, f.fail(f.to("time", beyond)), wal.ErrNotFound, "the later branches have commits after that time")
	require.ErrorIs(t, f.fail(f.to("name", "none")), wal.ErrNotFound)
	require.ErrorIs(t, f.fail(f.to("lsn", "F/0")), wal.ErrNotFound)
	require.ErrorIs(t, f.fail(f.to("xid", third.xid)), wal.ErrAmbiguous, "the first branch reused the transaction ID")
	twice := f.to("name", "twice")
	require.ErrorIs(t, f.fail(twice), wal.ErrAmbiguous)
	twice.Timeline = "1"
	require.Equal(t, "1,2,3", f.rows(twice))
}

func TestRestoreCrossesSkippedTimelines(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	early := f.insert("1")
	for _, timeline := range []pg.Timeline{3, 7, 40} {
		f.retire()
		f.promote(f.primary, timeline)
		f.insert(timeline.String())
	}
	f.retire()
	require.NotContains(t, f.archive.files(t), "00000002.history")

	var progress []string
	latest := f.backup
	latest.Progress = func(line string) { progress = append(progress, line) }
	require.Equal(t, "1,3,7,40", f.rows(latest))
	require.Contains(t, progress[len(progress)-1], "on timeline 40")

	own := f.to("name", early.name)
	own.Timeline = "current"
	require.Equal(t, pg.Timeline(41), f.restore(own).status().Timeline, "the new timeline must not reuse a number")
}

// TestRestoreSearchesConcurrently counts the requests for missing files that run one at a time.
func TestRestoreSearchesConcurrently(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.insert("1")
	f.retire()
	log, backup := f.archive.path("requests"), f.backup
	// A request of the search waits until another one has started, so a serial search never ends.
	backup.RestoreCommand += " || { case %p in pg_wal/RECOVERY*) echo serial %f >>" + log + ";; *) echo search %f >>" + log +
		"; until [ $(grep -c search " + log + ") -gt 1 ]; do sleep 0.01; done;; esac; exit 1; }"
	require.Equal(t, "1", f.rows(backup))
	requests, err := os.ReadFile(log)
	require.NoError(t, err)
	serial := strings.Count(string(requests), "serial")
	t.Logf("missing files: %d serial and %d concurrent requests", serial, strings.Count(string(requests), "search"))
	require.LessOrEqual(t, serial, 10)
}

func TestRestoreRejectsAnArchiveWithAGap(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.insert("1")
	f.primary.switchSegment()
	f.insert("2")
	lost := f.primary.switchSegment()
	f.insert("3")
	f.retire()
	require.NoError(t, os.Remove(filepath.Join(string(f.archive), lost)))

	err := f.fail(f.backup)
	require.ErrorIs(t, err, pg.ErrRestoreCommand)
	words := strings.Fields(err.Error())
	require.Equal(t, "1", f.rows(f.to("lsn", words[len(words)-1])), "the hint names a target that works")
}

// TestRestoreWithoutItsOwnHistoryFile restores a backup of timeline 2 after that timeline's history file
// has expired.
func TestRestoreWithoutItsOwnHistoryFile(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.retire()
	f.promote(f.primary, 2)
	base := f.primary.baseBackup()
	f.backup.Command[2] = base + "/."
	f.insert("2")
	f.retire()
	require.NoError(t, os.Remove(filepath.Join(string(f.archive), "00000002.history")))
	require.NoError(t, os.RemoveAll(filepath.Join(base, "pg_wal", "00000002.history")))
	require.Equal(t, "1,2", f.rows(f.backup))
}

// TestRestoreFromAGrowingArchive has a segment archived just after recovery has missed it.
func TestRestoreFromAGrowingArchive(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.insert("1")
	f.primary.switchSegment()
	f.insert("2")
	late := filepath.Join(string(f.archive), f.primary.switchSegment())
	f.retire()
	require.NoError(t, os.Rename(late, late+".late"))
	backup := f.backup
	backup.Growing = true
	require.ErrorIs(t, f.fail(backup), pg.ErrRestoreCommand, "a lasting gap")

	// PostgreSQL removes the signal file when recovery ends.
	backup.RestoreCommand += " || { test ! -e recovery.signal && cp " + string(f.archive) + "/%f.late %p; }"
	require.Equal(t, "1", f.rows(backup))
}

// TestRestoreRejectsADamagedLastSegment damages a page header, and then only the last commit record.
func TestRestoreRejectsADamagedLastSegment(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.primary.switchSegment()
	f.primary.sql("INSERT INTO t SELECT 2 FROM generate_series(1, 1000)")
	end, err := strconv.Atoi(f.primary.sql("SELECT file_offset FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())"))
	require.NoError(t, err)
	last := f.primary.sql("SELECT pg_walfile_name(pg_switch_wal())")
	f.archive.awaitArchived(f.primary, last)
	require.NoError(t, f.primary.Stop(t.Context(), pg.StopImmediate))
	intact, err := os.ReadFile(f.archive.path(last))
	require.NoError(t, err)
	for _, offset := range []int{2 * 8192, end - 16} {
		damaged := slices.Clone(intact)
		damaged[offset] ^= 0xFF
		require.NoError(t, os.WriteFile(f.archive.path(last), damaged, 0o600))
		require.ErrorIs(t, f.fail(f.backup), pg.ErrRestoreCommand, "offset %d", offset)
	}
	require.NoError(t, os.WriteFile(f.archive.path(last), intact, 0o600))
	require.Equal(t, "1,2", f.rows(f.backup))
}

func TestRestoreRejectsATargetBeforeTheBackup(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.insert("1")
	f.retire()
	require.ErrorContains(t, f.fail(f.to("time", "2020-01-01T00:00:00Z")), "before the backup")
	require.ErrorContains(t, f.fail(f.to("lsn", "0/100028")), "before the backup")
}

func TestBackupNormalize(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"2026-12-25T19:04:45Z":            "2026-12-25 19:04:45+00:00",
		"2026-12-25 19:04:45 UTC":         "2026-12-25 19:04:45+00:00",
		"2026-12-25 19:04:45 +0100":       "2026-12-25 19:04:45+01:00",
		"2026-12-25 19:04:45.25+05:30":    "2026-12-25 19:04:45.25+05:30",
		"2026-12-25T19:04:45.123456789Z":  "2026-12-25 19:04:45.123456+00:00",
		" 2026-12-25  19:04-03":           "2026-12-25 19:04:00-03:00",
		"2026-07-25 19:04:45 Europe/Rome": "2026-07-25 19:04:45+02:00",
	} {
		got, err := pitr.Backup{Target: "time", Value: text}.Normalize()
		require.NoError(t, err, text)
		require.Equal(t, want, got.Value)
	}
	for _, invalid := range []pitr.Backup{
		{Target: "time", Value: "2026-12-25 19:04:45"},
		{Target: "time", Value: "2026-12-25 19:04:45 CET"},
		{Target: "time", Value: "yesterday"},
		{Target: "lsn", Value: "12345"},
		{Target: "lsn", Value: "0/0"},
		{Target: "xid", Value: "-1"},
		{Target: "name", Value: strings.Repeat("x", 64)},
		{Target: "name"},
		{Target: "immediate", Value: "1"},
		{Timeline: "newest"},
		{Timeline: "0"},
	} {
		_, err := invalid.Normalize()
		require.Error(t, err, "%+v", invalid)
	}
}

// TestRestoreWithoutTheTwoPhaseSetting restores WAL with a prepared transaction on a node whose
// configuration does not allow any, as after the loss of the cluster-wide configuration.
func TestRestoreWithoutTheTwoPhaseSetting(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	f := newRestoreFixture(t)
	f.primary.sql("BEGIN; INSERT INTO t VALUES (4); PREPARE TRANSACTION 'p'")
	f.retire()
	n := newNode(t, "b")
	require.NoError(t, n.Restore(n.ctx(), f.backup))
	disk, err := n.OnDisk(n.ctx())
	require.NoError(t, err)
	f.promote(n, disk.Timeline+1)
	n.sql("COMMIT PREPARED 'p'")
	require.Equal(t, "1", n.sql("SELECT count(*) FROM t WHERE i = 4"))
}

// TestRestoreIgnoresCleanupCommands uses a backup of a server that once was a standby. Neither the restore
// nor a later standby may run its commands, which would delete WAL from the archive.
func TestRestoreIgnoresCleanupCommands(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newRestoreFixture(t)
	f.retire()
	ran := filepath.Join(string(f.archive), "ran")
	leftovers := fmt.Sprintf("archive_cleanup_command = 'touch %[1]s'\nrecovery_end_command = 'touch %[1]s'\n", ran)
	file := filepath.Join(f.backup.Command[2], "postgresql.conf")
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, append([]byte(leftovers), text...), 0o600))
	n := f.restore(f.backup)
	require.NoFileExists(t, ran)
	require.Empty(t, n.sql("SHOW archive_cleanup_command"))
	require.Empty(t, n.sql("SHOW recovery_end_command"))
}

// TestRestoreRefusesLinksIntoTheBackup restores a backup whose WAL is outside its data directory.
func TestRestoreRefusesLinksIntoTheBackup(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	backup := newPrimary(t, "a").baseBackup()
	backupWAL := backup + "-wal"
	require.NoError(t, os.Rename(backup+"/pg_wal", backupWAL))
	require.NoError(t, os.Symlink(backupWAL, backup+"/pg_wal"))
	time.Sleep(1100 * time.Millisecond) // Newer files could be the command's own.
	before, err := filepath.Glob(backupWAL + "/*")
	require.NoError(t, err)

	b := newNode(t, "b")
	began := time.Now()
	require.ErrorContains(t, b.Restore(b.ctx(), pitr.Backup{Command: []string{"cp", "-a", backup + "/.", "{dir}"}}), backupWAL)
	after, err := filepath.Glob(backupWAL + "/*")
	require.NoError(t, err)
	require.Equal(t, before, after)
	marker, _, err := swap.ReadUnfinished(host.User{}, b.cfg.StateDir)
	require.NoError(t, err)
	require.WithinRange(t, marker.CopyBegan, began, time.Now(), "a rollback needs this time to spare the backup")

	const copyAndLink = `cp -a "$0"/. "$1" && cp -a "$0-wal" "$0-copy" && ln -sfn "$0-copy" "$1"/pg_wal`
	require.NoError(t, b.Restore(b.ctx(), pitr.Backup{Command: []string{"sh", "-c", copyAndLink, backup, "{dir}"}}))
}
