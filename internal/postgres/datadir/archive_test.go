package datadir_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg"
)

// walFiles creates a data directory that contains the named WAL files, each 1024 bytes long.
func walFiles(t *testing.T, names ...string) (dataDir string) {
	t.Helper()
	dataDir = t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dataDir, "pg_wal", "archive_status"), 0o700))
	for _, name := range names {
		require.NoError(t, os.WriteFile(filepath.Join(dataDir, "pg_wal", name), make([]byte, 1024), 0o600))
	}
	return dataDir
}

func TestFindArchiveBacklog(t *testing.T) {
	t.Parallel()
	const size = 1024
	one := func(n string) string { return "0000000100000000000000" + n }
	// Timeline 2 begins in the sixth segment, so the fifth is the last complete one.
	lineage := pg.Lineage{Timeline: 2, History: pg.History{{Timeline: 1, At: 5*size + 100}}}
	dir := walFiles(t, one("01"), one("02"), one("04"), one("05"), "000000020000000000000005", "00000002.history")
	find := func(unarchivedFrom pg.LSN, resend uint64) datadir.ArchiveBacklog {
		found, err := datadir.FindArchiveBacklog(filepath.Join(dir, "pg_wal"), lineage, unarchivedFrom, resend)
		require.NoError(t, err)
		return found
	}
	require.Equal(t, []string{one("04")}, find(0, size).Files, "only the newest segment fits in the resend limit")
	require.Equal(t, []string{one("04"), one("02"), one("01")}, find(0, 10*size).Files)
	require.Zero(t, find(0, 10*size).Gap, "no gap is reported when the former primary's archive position is unknown")

	require.Equal(t, []string{one("04")}, find(4*size, 1).Files, "unarchived segments are sent regardless of the resend limit")
	require.Zero(t, find(4*size, 1).Gap)
	found := find(2*size+7, 1)
	require.Equal(t, []string{one("04"), one("02")}, found.Files)
	require.Equal(t, datadir.Gap{From: 3 * size, To: 4 * size}, found.Gap)

	require.Empty(t, find(0, 10*size).Reported)
	require.Equal(t, []string{one("02"), one("01")}, find(4*size, 10*size).Reported)
	lineage = pg.Lineage{Timeline: 3, History: pg.History{{Timeline: 1, At: 5*size + 100}, {Timeline: 2, At: 5*size + 200}}}
	require.Empty(t, find(5*size+100, 1).Reported)
	require.Equal(t, []string{"00000002.history"}, find(5*size+101, 1).Reported)
}

func TestUnarchived(t *testing.T) {
	t.Parallel()
	dir := walFiles(t)
	var begin pg.LSN
	from := func() pg.LSN {
		at, err := datadir.Unarchived(dir, 1024, begin, 7*1024+5)
		require.NoError(t, err)
		return at
	}
	require.Equal(t, pg.LSN(7*1024), from(), "expected the start of the current segment")
	require.Zero(t, datadir.WaitingSince(dir))
	begin = 7*1024 + 2
	require.Greater(t, from(), begin, "the history file is archived")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pg_wal", "archive_status", "00000002.history.ready"), nil, 0o600))
	require.LessOrEqual(t, from(), begin, "the history file is waiting")
	for _, name := range []string{"000000010000000000000002.done", "000000010000000000000004.ready", "000000010000000000000003.ready", "00000002.history.ready"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "pg_wal", "archive_status", name), nil, 0o600))
	}
	require.Equal(t, pg.LSN(3*1024), from())
	require.False(t, datadir.WaitingSince(dir).IsZero())
}

// TestBackedUp verifies that a base backup clears the warning about an earlier gap and that a clone
// does not.
func TestBackedUp(t *testing.T) {
	t.Parallel()
	dir := walFiles(t)
	backup := func(name, label string) {
		text := "START WAL LOCATION: 0/1400 (file x)\nSTART TIME: " + time.Now().String() + "\nLABEL: " + label + "\n"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "pg_wal", name), []byte(text), 0o600))
	}
	require.False(t, datadir.BackedUp(dir, 4*1024, 1024))
	backup("000000010000000000000002.00000028.backup", "nightly")
	backup("000000010000000000000005.00000028.backup", datadir.CopyLabel)
	require.False(t, datadir.BackedUp(dir, 4*1024, 1024))
	backup("000000010000000000000006.00000028.backup", "nightly")
	require.True(t, datadir.BackedUp(dir, 4*1024, 1024))
}
