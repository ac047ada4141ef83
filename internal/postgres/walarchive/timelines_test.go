package walarchive_test

import (
	"fmt"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/pg"
)

const (
	overwriting = "cp %p archive/%f"
	refusing    = "test ! -e archive/%f && cp %p archive/%f"
)

// timelines describes a primary on timeline 7, whose ancestors are 1 and 4.
func (f fixture) timelines(command string) (walarchive.Timelines, *walarchive.Reader) {
	f.write("archive/00000007.history", "seven")
	f.write("archive/00000004.history", "four")
	reader := f.reader("")
	reader.Expected = []string{"00000007.history"}
	lineage := pg.Lineage{Timeline: 7, History: pg.History{{Timeline: 1, At: 100}, {Timeline: 4, At: 200}}}
	return walarchive.Timelines{Shell: f.shell, Command: command, Clock: clock.New(), Lineage: lineage}, reader
}

func (f fixture) history(timeline pg.Timeline) string {
	return f.read("archive/" + wal.HistoryName(timeline))
}

// latest returns the timeline that PostgreSQL would choose for a backup.
func (f fixture) latest(backup pg.Timeline) pg.Timeline {
	for f.history(backup+1) != "" {
		backup++
	}
	return backup
}

func TestCompleteKeepsRealHistoryFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("archive/00000003.history", "abandoned")
	f.write("pg_wal/00000003.history", wal.Placeholder(1))
	f.write("pg_wal/00000005.history", "abandoned before it was archived")
	timelines, reader := f.timelines(overwriting)
	require.Equal(t, []pg.Timeline{6, 5, 3, 2}, timelines.Skipped())
	added, err := timelines.Complete(t.Context(), reader)
	require.NoError(t, err)
	require.Equal(t, []pg.Timeline{6, 5, 2}, added)
	require.Equal(t, "abandoned", f.history(3))
	require.Equal(t, "abandoned before it was archived", f.history(5))
	require.True(t, wal.IsPlaceholder(f.history(2)))
	require.Equal(t, pg.Timeline(7), f.latest(1))
}

func TestCompleteOverwritesNothingDuringAnOutage(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("archive/00000003.history", "abandoned")
	timelines, reader := f.timelines(overwriting)
	reader.Command = "false"
	_, err := timelines.Complete(t.Context(), reader)
	require.Error(t, err)
	require.Equal(t, "abandoned", f.history(3))
}

// TestInterruptedComplete lets the archive lose each file in turn, with and without an error.
func TestInterruptedComplete(t *testing.T) {
	t.Parallel()
	for _, lost := range []pg.Timeline{6, 5, 3, 2} {
		for _, status := range []int{0, 1} {
			f := newFixture(t)
			timelines, reader := f.timelines(fmt.Sprintf("[ %%f != %s ] || exit %d; %s", wal.HistoryName(lost), status, refusing))
			_, err := timelines.Complete(t.Context(), reader)
			require.Error(t, err)
			for _, backup := range []pg.Timeline{1, 4} {
				require.Contains(t, []pg.Timeline{1, 4, 7}, f.latest(backup), "recovery would follow a placeholder")
			}
			timelines, reader = f.timelines(refusing)
			_, err = timelines.Complete(t.Context(), reader)
			require.NoError(t, err)
			require.Equal(t, pg.Timeline(7), f.latest(1))
		}
	}
}

// TestCompleteRacesWithAFormerPrimary lets a real history file arrive just before the placeholder.
func TestCompleteRacesWithAFormerPrimary(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	timelines, reader := f.timelines("[ %f != 00000006.history ] || printf late >archive/%f; " + refusing)
	_, err := timelines.Complete(t.Context(), reader)
	require.NoError(t, err)
	require.Equal(t, "late", f.history(6))
	require.Equal(t, pg.Timeline(7), f.latest(1))
}

func TestOffer(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("archive/00000006.history", "abandoned")
	timelines, _ := f.timelines("[ %f != 00000003.history ] || ! mkdir once || exit 130; " + refusing)
	remaining := timelines.Offer(t.Context(), timelines.Skipped())
	require.Equal(t, []pg.Timeline{6, 3, 2}, remaining)
	require.Equal(t, []pg.Timeline{6}, timelines.Offer(t.Context(), remaining))
	require.Equal(t, "abandoned", f.history(6))
	require.Equal(t, pg.Timeline(7), f.latest(1))
}

func TestServes(t *testing.T) {
	t.Parallel()
	one, other, placeholder := []byte("one"), []byte("other"), []byte(wal.Placeholder(1))
	require.True(t, walarchive.Serves(first, one, one))
	require.False(t, walarchive.Serves(first, one, other))
	require.True(t, walarchive.Serves(first+".partial", one, other))
	require.False(t, walarchive.Serves("00000002.history", one, other))
	require.True(t, walarchive.Serves("00000002.history", placeholder, other))
}
