package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// strict configures commands that refuse every existing file. A file NAME.refuse in the archive makes
// the archive command fail for that name.
func (a archive) strict(cfg *pgctl.Config) {
	to := a.path("%f")
	cfg.Archive.Command = "test ! -e " + to + ".refuse && test ! -e " + to + " && cp %p " + to + ".tmp && mv " + to + ".tmp " + to
	cfg.Archive.RestoreCommand = "cp " + to + " %p"
}

func (a archive) read(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(a.path(name))
	require.NoError(t, err)
	return string(content)
}

// awaitObserved is awaitArchived for files that the controller archives after it has observed the server.
func (a archive) awaitObserved(n *node, names ...string) {
	n.tb.Helper()
	n.await(strings.Join(names, ", ")+" in the archive", func() bool {
		n.status()
		require.NoError(n.tb, n.SelfCheck(n.ctx()))
		return !slices.ContainsFunc(names, func(name string) bool {
			_, err := os.Stat(a.path(name))
			return err != nil
		})
	})
}

// recoverByDefault recovers a backup with PostgreSQL alone, and returns the values in table t.
func (a archive) recoverByDefault(t *testing.T, backup string) string {
	t.Helper()
	n := newNode(t, "plain") // provides the directories, and runs the programs as the server's user
	dir := n.cfg.DataDir
	require.NoError(t, exec.Command("cp", "-a", backup, dir).Run())
	for name, content := range map[string]string{
		"postgresql.conf": "listen_addresses = ''\nhot_standby = off\nunix_socket_directories = '" + n.cfg.StateDir + "'\n" +
			"port = " + strconv.Itoa(n.cfg.Port) + "\nrestore_command = 'cp " + a.path("%f") + " %p'\n",
		"pg_hba.conf": "local all all trust\n", "recovery.signal": "",
	} {
		n.place(filepath.Join(dir, name), content)
	}
	require.NoError(t, n.RunProgram(n.ctx(), "", "pg_ctl", "start", "-D", dir, "-l", filepath.Join(dir, "log")))
	defer func() { require.NoError(t, n.RunProgram(n.ctx(), "", "pg_ctl", "stop", "-D", dir, "-m", "immediate")) }()
	n.await("recovery ends", func() bool {
		session, err := n.connect("postgres")
		return err == nil && session.Close(n.ctx()) == nil
	})
	return n.values()
}

func (n *node) hasWarning(code string) bool {
	n.tb.Helper()
	n.status()
	warnings, err := n.Warnings(n.ctx())
	require.NoError(n.tb, err)
	return slices.ContainsFunc(warnings, func(w pg.Warning) bool { return w.Code == code })
}

// TestDefaultRecoveryCrossesSkippedTimelines also interrupts a primary before its own history file is
// archived, so that its successor has to complete the archive.
func TestDefaultRecoveryCrossesSkippedTimelines(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, readable := range []bool{false, true} {
		t.Run("restore command "+strconv.FormatBool(readable), func(t *testing.T) {
			t.Parallel()
			place := newArchive(t)
			commands := func(cfg *pgctl.Config) {
				place.strict(cfg)
				if !readable {
					cfg.Archive.RestoreCommand = ""
					cfg.UnusedTimeline = func(pg.Timeline) bool { return true }
				}
			}
			a := newPrimary(t, "a", commands)
			backup, b := a.baseBackup(), newStandby(t, "b", a, commands)
			a.sql("INSERT INTO t VALUES (10)")
			place.awaitArchived(a, a.switchSegment())
			b.awaitStreaming(a)
			b.learnArchivePosition(a) // Without a restore command, b has no other evidence of a's files.
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))

			require.NoError(t, os.WriteFile(place.path("00000004.history.refuse"), nil, 0o600))
			b.promoteTo(4)
			b.sql("INSERT INTO t VALUES (11)")
			b.await("the archive command has failed repeatedly", func() bool {
				b.status()
				require.NoError(t, b.SelfCheck(b.ctx()))
				return b.sql("SELECT failed_count >= 3 FROM pg_stat_archiver") == "t"
			})
			require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
			require.Equal(t, "10", place.recoverByDefault(t, backup), "no placeholder may be the newest history file")

			require.NoError(t, os.Remove(place.path("00000004.history.refuse")))
			require.NoError(t, b.StartStandby(b.ctx(), pg.Upstream{}))
			b.promoteTo(7)
			b.sql("INSERT INTO t VALUES (12)")
			place.awaitObserved(b, b.switchSegment(), "00000002.history")
			require.Equal(t, "10,11,12", place.recoverByDefault(t, backup))
			require.False(t, b.hasWarning("archive_timelines"))
		})
	}
}

// TestUnreadableArchiveIsNotOverwritten uses a command that overwrites, as pgBackRest does with history files.
func TestUnreadableArchiveIsNotOverwritten(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	require.NoError(t, os.WriteFile(place.path("00000003.history"), []byte("of a lost primary"), 0o666))
	require.NoError(t, os.Chmod(place.path("00000003.history"), 0o666))
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Archive.Command = "cp %p " + place.path("%f")
		cfg.UnusedTimeline = func(timeline pg.Timeline) bool { return timeline != 3 }
	})
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	a.promoteTo(5)
	place.awaitObserved(a, "00000004.history")
	require.True(t, a.hasWarning("archive_timelines"))
	place.awaitObserved(a, a.switchSegment())
	require.Equal(t, "of a lost primary", place.read(t, "00000003.history"))
	require.NotContains(t, place.files(t), "00000002.history")
}

// TestDeposedPrimaryArchivesLate promotes a to timeline 2 and b to timeline 3, both from timeline 1.
func TestDeposedPrimaryArchivesLate(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, placeholderFirst := range []bool{false, true} {
		t.Run("placeholder first "+strconv.FormatBool(placeholderFirst), func(t *testing.T) {
			t.Parallel()
			place := newArchive(t)
			release := place.path("release")
			old := newPrimary(t, "old", place.strict)
			backup := old.baseBackup()
			a := newStandby(t, "a", old, place.strict, func(cfg *pgctl.Config) {
				cfg.Archive.Command = "until [ -e " + release + " ]; do sleep 0.05; done; " + cfg.Archive.Command
			})
			b := newStandby(t, "b", old, place.strict)
			place.awaitArchived(old, old.switchSegment())
			a.awaitStreaming(old)
			require.NoError(t, a.Fence(a.ctx()))
			old.sql("INSERT INTO t VALUES (10)") // The two promotions leave different partial segments.
			b.awaitStreaming(old)
			require.NoError(t, old.Stop(old.ctx(), pg.StopImmediate))
			a.promoteTo(2)
			a.sql("INSERT INTO t VALUES (666)")
			abandoned := a.switchSegment()
			archiveLate := func() {
				require.NoError(t, os.WriteFile(release, nil, 0o600))
				a.await("the deposed primary has tried to archive", func() bool {
					a.status()
					require.NoError(t, a.SelfCheck(a.ctx()))
					refused := placeholderFirst && a.sql("SELECT failed_count > 0 FROM pg_stat_archiver") == "t"
					return refused || slices.Contains(place.files(t), abandoned)
				})
			}
			if !placeholderFirst {
				archiveLate()
			}
			b.promoteTo(3)
			b.sql("INSERT INTO t VALUES (11)")
			place.awaitObserved(b, b.switchSegment(), "00000002.history")
			if placeholderFirst {
				archiveLate()
			}
			require.Equal(t, placeholderFirst, strings.Contains(place.read(t, "00000002.history"), "reserved"))
			require.Equal(t, "10,11", place.recoverByDefault(t, backup))

			if placeholderFirst { // The collision of a's own timeline is reported.
				a.await("the collision is reported", func() bool {
					require.NoError(t, os.Chtimes(filepath.Join(a.cfg.DataDir, "pg_wal/archive_status/00000001"+abandoned[8:]+".partial.ready"), time.Time{}, time.Now().Add(-time.Minute)))
					return strings.Contains(a.status().ArchiveProblem, "00000002.history with different content")
				})
			}
		})
	}
}

// TestArchiveTimelinesAreChecked covers an archive from an earlier release, and one that has a later timeline.
func TestArchiveTimelinesAreChecked(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.strict)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, os.WriteFile(place.path("00000002.history.refuse"), nil, 0o600))
	a.promoteTo(4)
	place.awaitObserved(a, a.switchSegment(), "00000003.history")
	a.await("the gap is reported", func() bool { return a.hasWarning("archive_timelines") })
	check := func() ([]pg.Timeline, error) {
		tested, err := pgctl.Inspect(a.cfg).CheckArchive(a.ctx())
		require.NoError(t, err)
		return pgctl.Inspect(a.cfg).RepairArchiveTimelines(a.ctx(), tested.Segment)
	}
	require.NoError(t, os.Remove(place.path("00000002.history.refuse")))
	a.await("the gap is closed", func() bool { return !a.hasWarning("archive_timelines") })

	require.NoError(t, os.Remove(place.path("00000002.history")))
	require.NoError(t, os.Remove(place.path("00000004.history")))
	added, err := check()
	require.NoError(t, err)
	require.Equal(t, []pg.Timeline{4, 2}, added)
	require.Equal(t, a.read("pg_wal/00000004.history"), place.read(t, "00000004.history"))

	require.NoError(t, os.WriteFile(place.path("00000005.history"), []byte("1\t0/2\tof a copy\n"), 0o644))
	_, err = check()
	require.ErrorContains(t, err, "timeline 5")
	require.NoError(t, a.Close())
	a.open()
	a.await("the later timeline is reported", func() bool { return a.hasWarning("archive_timelines") })
}

// TestLaterTimelineAppears covers a promoted copy that archives its timeline after the primary has
// found the archive in order.
func TestLaterTimelineAppears(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.strict, func(cfg *pgctl.Config) {
		cfg.Archive.RestoreCommand += " || { touch " + place.path("%f.missed") + "; false; }"
	})
	place.awaitObserved(a, "00000002.history.missed")
	require.False(t, a.hasWarning("archive_timelines"))

	require.NoError(t, os.WriteFile(place.path("00000002.history"), []byte("1\t0/2\tof a copy\n"), 0o644))
	a.await("the later timeline is reported", func() bool { return a.hasWarning("archive_timelines") })
	require.NoError(t, os.Remove(place.path("00000002.history")))
	a.await("the warning ends", func() bool { return !a.hasWarning("archive_timelines") })
}

func TestSurveyArchive(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.strict)
	c := newStandby(t, "c", a, place.strict)
	place.awaitArchived(a, a.switchSegment())
	a.sql("INSERT INTO t VALUES (10)")
	c.awaitStreaming(a)
	require.NoError(t, c.Fence(c.ctx()))
	position, err := c.Position(c.ctx())
	require.NoError(t, err)
	survey := func() servercheck.ArchiveSurvey {
		found, err := pgctl.Inspect(c.cfg).SurveyArchive(c.ctx(), position)
		require.NoError(t, err)
		return found
	}
	require.Equal(t, servercheck.ArchiveSurvey{Used: 1}, survey())

	place.awaitArchived(a, a.switchSegment())
	require.Equal(t, servercheck.ArchiveSurvey{Used: 1, Latest: 1}, survey())

	expired := c.cfg // Only a history file is left to show that the archive answers.
	expired.Archive.RestoreCommand = "test %f = 00000005.history && echo '1 0/1 first' >%p"
	_, err = pgctl.Inspect(expired).SurveyArchive(c.ctx(), pg.Position{Timeline: 5, LSN: position.LSN})
	require.ErrorContains(t, err, "expired")

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	a.promoteTo(18)
	place.awaitObserved(a, a.switchSegment(), "00000002.history")
	require.Equal(t, servercheck.ArchiveSurvey{Used: 18, Latest: 18}, survey())

	c.cfg.Archive.RestoreCommand = "false"
	_, err = pgctl.Inspect(c.cfg).SurveyArchive(c.ctx(), position)
	require.Error(t, err)
}
