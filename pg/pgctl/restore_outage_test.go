package pgctl_test

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// outageRows are the rows in the archive of newOutageFixture.
const outageRows = "1,10,11,12,13"

// newOutageFixture returns an archive with timelines 1 and 3. The last segment of timeline 1 continues
// beyond the switch point, with a row that no recovery may return.
func newOutageFixture(t *testing.T) *restoreFixture {
	t.Helper()
	f := newRestoreFixture(t)
	a := f.primary
	b := newStandby(t, "b", a, f.archive.command, twoPhase)
	f.insert("10")
	a.switchSegment()
	f.insert("11")
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	f.insert("666")
	f.retire()
	b.promoteTo(3)
	f.primary = b
	f.insert("12")
	b.switchSegment()
	f.insert("13")
	f.retire()
	return f
}

// outage makes the restore command fail from one of its calls on.
type outage struct {
	from    int
	brief   bool
	failure string // a shell command
}

const hang = "sleep 600"

var outageFailures = []string{"exit 1", "exit 103", "exit 255", hang}

// command returns a restore command that appends a line to the file named by calls.
func (o outage) command(working, calls string) string {
	last := 1 << 30
	if o.brief {
		last = o.from + 1
	}
	return fmt.Sprintf("echo $$ >>%s; n=$(grep -nx $$ %[1]s); n=${n%%%%%%%%:*}\n[ $n -lt %d ] || [ $n -gt %d ] || { echo 'ERROR: outage' >&2; %s; }\n%s",
		calls, o.from, last, o.failure, working)
}

// restoreThrough restores during an outage, and once more if that fails. It returns the number of calls
// of the first attempt, and whether it failed.
func (f *restoreFixture) restoreThrough(t *testing.T, o outage, backup pitr.Backup) (calls int, failed bool) {
	t.Helper()
	log, working := newArchive(t).path("calls"), backup.RestoreCommand
	timeout := testTimeout
	if o.failure == hang {
		timeout = time.Second // If a busy host exceeds it elsewhere, the restore fails, which is allowed.
	}
	n := newNode(t, "restored", twoPhase, pgctl.LimitRestore(2, timeout, 300*time.Millisecond))
	backup.RestoreCommand = o.command(working, log)
	err := n.Restore(n.ctx(), backup)
	if err != nil {
		require.ErrorIs(t, err, pg.ErrRestoreCommand)
		if o.failure != hang {
			require.ErrorContains(t, err, "ERROR: outage")
		}
		require.ErrorIs(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrIncompleteCopy)
		require.NoError(t, n.Close())
		pgctl.LimitRestore(2, 0, 0)(&n.cfg)
		n.open()
		backup.RestoreCommand = working
		require.NoError(t, n.Restore(n.ctx(), backup), "the second attempt")
	}
	require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, outageRows, n.sql("SELECT string_agg(DISTINCT i::text, ',') FROM t"))
	require.Equal(t, pg.Timeline(4), n.status().Timeline)
	text, errRead := os.ReadFile(log)
	require.NoError(t, errRead)
	return strings.Count(string(text), "\n"), err != nil
}

// testOutages runs every step-th combination of a call, a duration and a failure.
func (f *restoreFixture) testOutages(t *testing.T, backup pitr.Backup, step int) {
	t.Helper()
	calls, failed := f.restoreThrough(t, outage{from: 1 << 20, failure: "exit 1"}, backup)
	require.False(t, failed)
	var outages []outage
	for from := 1; from <= calls; from++ {
		for _, failure := range outageFailures {
			outages = append(outages, outage{from: from, failure: failure}, outage{from: from, brief: true, failure: failure})
		}
	}
	var runs, failures atomic.Int64
	t.Cleanup(func() {
		t.Logf("%d calls, %d runs, of which %d needed a second attempt", calls, runs.Load(), failures.Load())
	})
	for i := 0; i < len(outages); i += step {
		o := outages[i]
		t.Run(fmt.Sprintf("call %d brief %t %s", o.from, o.brief, o.failure), func(t *testing.T) {
			t.Parallel()
			runs.Add(1)
			if _, failed := f.restoreThrough(t, o, backup); failed {
				failures.Add(1)
			}
		})
	}
}

// TestRestoreDuringAnOutage runs a sample of TestRestoreDuringEveryOutage.
func TestRestoreDuringAnOutage(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newOutageFixture(t)
	f.testOutages(t, f.backup, 57)
}

// TestRestoreDuringEveryOutage lets the restore command fail from each of its calls in turn, for good
// and briefly, with several exit statuses and with a hang. A restore must recover exactly the archived
// rows or fail, and a second attempt must then recover them. The searches look only two files ahead,
// because their further requests are all alike.
func TestRestoreDuringEveryOutage(t *testing.T) {
	t.Parallel()
	prove.Only(t, "archive-outages")
	f := newOutageFixture(t)
	f.testOutages(t, f.backup, 1)
}

// TestRestoreToATargetDuringAnOutage has one outage for about each call.
func TestRestoreToATargetDuringAnOutage(t *testing.T) {
	t.Parallel()
	prove.Only(t, "archive-outages")
	f := newOutageFixture(t)
	f.testOutages(t, f.to("name", "after 13"), 7)
}

// TestRestoreDoesNotFallBackDuringAnOutage has a local WAL directory that lacks the last segments.
func TestRestoreDoesNotFallBackDuringAnOutage(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f, local := newRestoreFixture(t), newArchive(t)
	f.insert("10")
	f.primary.switchSegment()
	f.insert("11")
	last := f.primary.switchSegment()
	f.archive.awaitArchived(f.primary, last)
	require.NoError(t, f.primary.Stop(t.Context(), pg.StopImmediate))
	for _, name := range f.archive.files(t) {
		if name < last {
			require.NoError(t, os.Link(f.archive.path(name), local.path(name)))
		}
	}
	backup := f.backup
	backup.FallbackWALDirs = []string{string(local)}

	backup.RestoreCommand = "false"
	n := newNode(t, "b", twoPhase, pgctl.LimitRestore(2, 0, time.Millisecond))
	require.ErrorIs(t, n.Restore(n.ctx(), backup), pg.ErrRestoreCommand)

	backup.RestoreCommand = ""
	require.Equal(t, "1,10", f.rows(backup), "without a restore command, the fallback needs no evidence")

	require.NoError(t, os.Rename(f.archive.path(last), local.path(last)))
	backup.RestoreCommand = f.backup.RestoreCommand
	require.Equal(t, "1,10,11", f.rows(backup))
}
