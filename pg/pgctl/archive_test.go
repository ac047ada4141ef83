package pgctl_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// archive is a directory that serves as a WAL archive and never overwrites a file.
type archive string

func newArchive(t *testing.T) archive {
	t.Helper()
	dir, err := os.MkdirTemp("", "archive") //nolint:usetesting // the server's user needs access to the directory
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o777))
	return archive(dir)
}

// command configures an archive command that copies a file, or succeeds if an identical file
// exists.
func (a archive) command(cfg *pgctl.Config) {
	to := string(a) + "/%f"
	cfg.Archive.Command = "if [ -e " + to + " ]; then cmp -s %p " + to + "; else cp %p " + to + ".tmp && mv " + to + ".tmp " + to + "; fi # 100%%"
}

func (a archive) files(t *testing.T) []string {
	t.Helper()
	entries, err := os.ReadDir(string(a))
	require.NoError(t, err)
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// awaitArchived waits until each of the given strings occurs in the name of an archived file. It
// calls SelfCheck to wake the postmaster, which then restarts an archiver that has exited.
func (a archive) awaitArchived(n *node, parts ...string) {
	n.tb.Helper()
	n.await(strings.Join(parts, ", ")+" in the archive", func() bool {
		require.NoError(n.tb, n.SelfCheck(n.ctx()))
		entries, err := os.ReadDir(string(a))
		require.NoError(n.tb, err)
		entries = slices.DeleteFunc(entries, func(entry os.DirEntry) bool { return strings.HasSuffix(entry.Name(), ".tmp") })
		return !slices.ContainsFunc(parts, func(part string) bool {
			return !slices.ContainsFunc(entries, func(entry os.DirEntry) bool { return strings.Contains(entry.Name(), part) })
		})
	})
}

// switchSegment completes the current WAL segment and returns its name.
func (n *node) switchSegment() string {
	n.tb.Helper()
	n.sql("INSERT INTO t VALUES (1)")
	return n.sql("SELECT pg_walfile_name(pg_switch_wal())")
}

// TestArchive verifies that a server archives only while client access is open, and that a new
// primary archives the WAL that the former primary did not.
func TestArchive(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	b := newStandby(t, "b", a, place.command)
	first := a.switchSegment()
	place.awaitArchived(a, first)

	// Restart with client access closed. From now on, node a must not archive anything, even during
	// its shutdown.
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	before := place.files(t)
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	b.awaitStreaming(a)
	second := a.switchSegment()
	b.awaitStreaming(a)
	a.await("the archive command is denied", func() bool { return strings.Contains(a.log(), "exit code 130") })
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, before, place.files(t))

	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	require.Equal(t, before, place.files(t), "nothing may be archived while client access is closed")
	require.NoError(t, b.OpenGate(b.ctx()))
	place.awaitArchived(b, second, "00000004.history", ".partial")
	place.awaitArchived(b, b.switchSegment())
}

// TestArchiveAfterAPromotionWithClients verifies that a standby that keeps client access open
// during its promotion starts archiving afterward.
func TestArchiveAfterAPromotionWithClients(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	b := newStandby(t, "b", a, place.command)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	held, err := b.Position(b.ctx())
	require.NoError(t, err)
	client, err := b.connect("client")
	require.NoError(t, err)
	promotion, err := b.Promote(b.ctx(), warrant{}, 2, held)
	require.NoError(t, err)
	require.True(t, promotion.GateOpen)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	place.awaitArchived(b, "00000002.history", b.switchSegment())
	_, err = client.Exec(b.ctx(), "SELECT 1").ReadAll()
	require.NoError(t, err, "the client session must survive the promotion")
	require.NoError(t, client.Close(b.ctx()))
}

// TestArchivePermitExpires verifies that archiving stops when the expiration time in the permit
// file has passed.
func TestArchivePermitExpires(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	permit := filepath.Join(a.cfg.StateDir, "archive.permit")
	require.FileExists(t, permit)
	a.place(permit, "1")
	refused := a.switchSegment()
	a.await("the archiver exits", func() bool { return strings.Contains(a.log(), "exit code 130") })
	require.NotContains(t, place.files(t), refused)
	a.place(permit, "9999999999")
	place.awaitArchived(a, refused)
}

// TestArchivePermitUnderGuard verifies that the permit's expiration follows the guard's deadline.
func TestArchivePermitUnderGuard(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newNode(t, "a", place.command, underGuard(t))
	a.initialize()
	left := func() time.Duration { return time.Minute }
	require.NoError(t, a.SetDeadline(a.ctx(), left))
	permit := filepath.Join(a.cfg.StateDir, "archive.permit")
	require.NoFileExists(t, permit, "there must be no permit before client access is open")
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoFileExists(t, permit)
	require.NoError(t, a.OpenGate(a.ctx()))
	until := func() int {
		text, err := os.ReadFile(permit)
		require.NoError(t, err)
		return atoi(t, string(text))
	}
	first := until()
	left = func() time.Duration { return time.Hour }
	require.NoError(t, a.SetDeadline(a.ctx(), left))
	require.Greater(t, until(), first+60)
	a.sql("CREATE TABLE t(i int)")
	place.awaitArchived(a, a.switchSegment())
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoFileExists(t, permit)
}

// TestArchiveOutage verifies that a new primary retains and archives all WAL that the former
// primary had not archived, regardless of its age, and reports no gap.
func TestArchiveOutage(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	out := filepath.Join(string(place), "out-of-order")
	command := func(cfg *pgctl.Config) {
		place.command(cfg)
		cfg.Archive.Command = "[ ! -e " + out + " ] && { " + strings.TrimSuffix(cfg.Archive.Command, "# 100%%") + "; }"
		cfg.Archive.Resend = 1
		cfg.Parameters["wal_keep_size"], cfg.Parameters["min_wal_size"], cfg.Parameters["max_wal_size"] = "0", "32MB", "32MB"
	}
	a := newPrimary(t, "a", fullSegments, command)
	members := []pg.Slot{{Name: "c"}}
	require.NoError(t, a.EnsureSlots(a.ctx(), members))
	b := newStandby(t, "b", a, command)
	follow := func() pg.LSN {
		require.NoError(t, a.EnsureSlots(a.ctx(), members))
		at := a.status().SlotsFrom[pg.ArchiveSlot]
		require.NotZero(t, at)
		require.NoError(t, b.EnsureSlots(b.ctx(), []pg.Slot{{Name: pg.ArchiveSlot, Advance: at}}))
		return at
	}
	place.awaitArchived(a, a.switchSegment()) // b does not have the WAL from before its clone
	b.awaitStreaming(a)
	follow()
	require.NoError(t, os.WriteFile(out, nil, 0o600))
	first := a.switchSegment()
	for range 6 {
		a.switchSegment()
		a.sql("CHECKPOINT")
		b.awaitStreaming(a)
		follow()
		b.sql("CHECKPOINT")
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	require.NoError(t, os.Remove(out))
	require.NoError(t, b.OpenGate(b.ctx()))
	place.awaitArchived(b, first)
	gap := filepath.Join(b.cfg.StateDir, "archive-gap.json")
	require.NoFileExists(t, gap)

	for range 4 { // recycle the WAL that b had as a standby
		place.awaitArchived(b, b.switchSegment())
		b.status()
		require.NoError(t, b.EnsureSlots(b.ctx(), nil))
		b.sql("CHECKPOINT")
	}
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.StartStandby(b.ctx(), pg.Upstream{}))
	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.NoFileExists(t, gap, "b is its own predecessor")
}

// TestArchiveGapIsVerified verifies that a new primary withdraws its warning about WAL that it lacks, but
// that the former primary has archived after its last report.
func TestArchiveGapIsVerified(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	place.awaitArchived(a, a.switchSegment())
	reported := a.status().Flushed
	for range 3 {
		place.awaitArchived(a, a.switchSegment())
	}
	release := filepath.Join(string(place), "release")
	b := newStandby(t, "b", a, place.command, func(cfg *pgctl.Config) {
		cfg.Archive.RestoreCommand = "until [ -e " + release + " ]; do sleep 0.1; done; cp " + string(place) + "/%f %p"
	})
	require.NoError(t, b.EnsureSlots(b.ctx(), []pg.Slot{{Name: pg.ArchiveSlot, Advance: reported}}))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	gap := filepath.Join(b.cfg.StateDir, "archive-gap.json")
	require.FileExists(t, gap)
	require.NoError(t, os.WriteFile(release, nil, 0o600))
	require.Eventually(t, func() bool {
		_, err := os.Stat(gap)
		return errors.Is(err, os.ErrNotExist)
	}, time.Minute, 20*time.Millisecond)
}

// TestArchiveHangs verifies that a hanging archive command does not block a shutdown.
func TestArchiveHangs(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	begun := filepath.Join(string(place), "begun")
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Archive.Command = "touch " + begun + "; sleep 600; exit 1"
	})
	a.switchSegment()
	a.await("the archive command starts", func() bool {
		require.NoError(t, a.SelfCheck(a.ctx())) // wakes the postmaster, which restarts the archiver
		return slices.Contains(place.files(t), "begun")
	})
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
}

// TestArchiveCommandThatNeverOverwrites verifies that archiving continues after a promotion, and that
// neither an outage nor a single failure is mistaken for a file that is already archived.
func TestArchiveCommandThatNeverOverwrites(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, readable := range []bool{false, true} {
		t.Run("restore command "+strconv.FormatBool(readable), func(t *testing.T) {
			t.Parallel()
			place := newArchive(t)
			outage := place.path("outage")
			strict := func(cfg *pgctl.Config) {
				// History files still fit, as on a full disk.
				cfg.Archive.Command = "case %f in *.history) ;; *) test ! -e " + outage + ";; esac && ! rm " + place.path("%f.fail-once") +
					" 2>/dev/null && test ! -f " + place.path("%f") + " && cp %p " + place.path("%f")
				if readable {
					cfg.Archive.RestoreCommand = "cp " + place.path("%f") + " %p"
				}
			}
			a := newPrimary(t, "a", strict)
			b := newStandby(t, "b", a, strict)
			a.switchSegment()
			place.awaitArchived(a, a.switchSegment())
			b.learnArchivePosition(a)
			require.NoError(t, os.WriteFile(outage, nil, 0o600))
			unarchived := a.switchSegment()
			a.sql("INSERT INTO t VALUES (2)")
			b.awaitStreaming(a)
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			b.promoteTo(2)

			b.awaitArchiveFailure()
			require.Contains(t, b.waitingFiles(), unarchived)
			require.NoError(t, os.WriteFile(place.path(unarchived+".fail-once"), nil, 0o600))
			require.NoError(t, os.Remove(outage))
			own := b.switchSegment()
			b.await("the queue is empty", func() bool { return b.status().ArchiveProblem == "" && len(b.waitingFiles()) == 0 })
			require.Subset(t, place.files(t), []string{unarchived, own})
		})
	}
}

// neverOverwrites configures the archive command that PostgreSQL's manual shows.
func (a archive) neverOverwrites(cfg *pgctl.Config) {
	cfg.Archive.Command = "test ! -f " + a.path("%f") + " && cp %p " + a.path("%f")
}

func (n *node) waitingFiles() []string {
	n.tb.Helper()
	waiting, err := datadir.Waiting(n.cfg.DataDir)
	require.NoError(n.tb, err)
	return waiting
}

func (n *node) awaitEmptyArchiveQueue() {
	n.tb.Helper()
	n.await("the queue is empty", func() bool {
		require.NoError(n.tb, n.SelfCheck(n.ctx()))
		return n.status().ArchiveProblem == "" && len(n.waitingFiles()) == 0
	})
}

// learnArchivePosition gives a standby the report of a primary that has archived all complete files.
func (n *node) learnArchivePosition(primary *node) {
	n.tb.Helper()
	primary.awaitEmptyArchiveQueue()
	require.NoError(n.tb, primary.EnsureSlots(n.ctx(), []pg.Slot{{Name: "c"}}))
	slot := pg.Slot{Name: pg.ArchiveSlot, Advance: primary.status().SlotsFrom[pg.ArchiveSlot]}
	require.NoError(n.tb, n.EnsureSlots(n.ctx(), []pg.Slot{slot}))
}

// awaitArchiveFailure ages the waiting files until the status reports a problem.
func (n *node) awaitArchiveFailure() {
	n.tb.Helper()
	n.await("the failure is reported", func() bool {
		require.NoError(n.tb, n.SelfCheck(n.ctx()))
		for _, name := range n.waitingFiles() {
			mark := filepath.Join(n.cfg.DataDir, "pg_wal", "archive_status", name+".ready")
			_ = os.Chtimes(mark, time.Time{}, time.Now().Add(-time.Minute)) // the file may have been archived
		}
		return n.status().ArchiveProblem != ""
	})
}

// TestInterruptedCopyIsNotArchived verifies that, without a restore command, a new primary skips only
// the refused files that the former primary has reported as archived.
func TestInterruptedCopyIsNotArchived(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.neverOverwrites)
	b := newStandby(t, "b", a, place.neverOverwrites)
	complete := a.switchSegment()
	b.learnArchivePosition(a)
	interrupted := a.sql("SELECT pg_walfile_name(pg_current_wal_lsn() + 1)")
	require.NoError(t, os.WriteFile(place.path(interrupted), []byte("the first bytes"), 0o600))
	require.Equal(t, interrupted, a.switchSegment())
	a.sql("INSERT INTO t VALUES (2)")
	b.awaitStreaming(a)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	b.promoteTo(2)

	b.awaitArchiveFailure()
	require.Contains(t, b.waitingFiles(), interrupted)
	require.NotContains(t, b.waitingFiles(), complete)
	require.NoError(t, os.Remove(place.path(interrupted)))
	b.awaitEmptyArchiveQueue()
	require.FileExists(t, place.path(interrupted))
}

// TestArchiveAfterAReelection verifies that a primary that is promoted again knows what it has archived,
// although it has received no report.
func TestArchiveAfterAReelection(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.neverOverwrites)
	for _, timeline := range []pg.Timeline{2, 3} {
		a.switchSegment()
		a.awaitEmptyArchiveQueue()
		require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
		require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
		a.promoteTo(timeline)
	}
	a.awaitEmptyArchiveQueue()
}

// TestArchiveCommandNamesPgBackRest verifies that pgBackRest finds its name in archive_command, which
// its commands check and backup require, and that the setting reveals nothing else.
func TestArchiveCommandNamesPgBackRest(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		place.command(cfg)
		cfg.Archive.Command = ": pgbackrest --key=secret; " + cfg.Archive.Command
	})
	shown := a.sql("SHOW archive_command")
	require.Contains(t, shown, "pgbackrest")
	require.NotContains(t, shown, "secret")
	place.awaitArchived(a, a.switchSegment())
}
