package former_test

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

const first, second, third = "000000010000000000000001", "000000010000000000000002", "000000010000000000000003"

// newKeeper returns the keeper of data that has three unarchived segments on a WAL volume, and a function
// that runs a script in their common parent directory.
func newKeeper(t *testing.T) (_ *former.Keeper, dir string, shell func(string) string) {
	t.Helper()
	account, err := testbed.ServerAccount()
	if err != nil {
		testbed.Skipf(t, "an account for PostgreSQL: %v", err)
	}
	dir = filepath.Join(testbed.Dir(t), "node")
	require.NoError(t, account.MakeDir(dir))
	shell = func(script string) string {
		t.Helper()
		cmd := account.Command("sh", "-ec", script, "sh", first, second, third)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return strings.Join(strings.Fields(string(out)), " ")
	}
	shell(`mkdir -p state archive data/global wal/archive_status; echo 15 >data/PG_VERSION; ln -s ../wal data/pg_wal
 for f; do truncate -s 1M wal/$f; touch wal/archive_status/$f.ready; done`)
	keeper, err := former.New(former.Config{DataDir: dir + "/data", StateDir: dir + "/state", Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	return keeper, dir, shell
}

func TestArchive(t *testing.T) {
	t.Parallel()
	keeper, _, shell := newKeeper(t)
	require.NoError(t, keeper.SetAsidePrimary(former.Data{}, 2<<20+40))
	archive := func() (int, error) {
		failure := keeper.Archive(t.Context(), "test ! -e ../archive/%f && cp %p ../archive/%f", "cp ../archive/%f %p")
		left, err := keeper.Unarchived()
		require.NoError(t, err)
		return len(left), failure
	}
	shell("truncate -s 1M archive/$1; echo different >archive/$2")
	left, err := archive()
	require.ErrorContains(t, err, second)
	require.Equal(t, 1, left)
	shell("rm archive/$2")
	left, err = archive()
	require.NoError(t, err)
	require.Zero(t, left)
	require.Equal(t, first+" "+second, shell("ls archive"))
	shell("rm -r wal/*former-0")
	_, err = archive()
	require.NoError(t, err, "deleting the archived files must not make them pending again")
}

func TestDataWithoutArchivingStaysOut(t *testing.T) {
	t.Parallel()
	keeper, _, shell := newKeeper(t)
	shell(`echo "archive_mode = 'off'" >data/` + conf.ManagedFile)
	require.NoError(t, keeper.SetAsidePrimary(former.Data{}, 0))
	left, err := keeper.Unarchived()
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestWALVolume(t *testing.T) {
	t.Parallel()
	keeper, dir, shell := newKeeper(t)
	shell("mkdir -p made/pg_wal/archive_status; touch made/pg_wal/new; echo 18 >made/PG_VERSION")
	for range 2 { // as after a crash
		require.NoError(t, errors.Join(keeper.SetAside(former.Data{Shared: true}), keeper.Place(dir+"/made")))
	}
	require.Equal(t, "../wal archive_status new pgsql_tmp.pghad.former-0", shell("readlink data/pg_wal; ls wal; test -e data.former-0/pg_wal/$1"))
	left, err := keeper.Unarchived()
	require.NoError(t, err)
	require.Empty(t, left, "only the last primary archives")
	require.NoError(t, keeper.Undo(0))
	require.Equal(t, "../wal "+first+" "+second+" "+third+" archive_status", shell("readlink data/pg_wal; ls wal"))
}

// A data directory that is a mount point keeps the working directories of an upgrade when its data leaves.
func TestWorkingDirectoriesAreNotData(t *testing.T) {
	t.Parallel()
	keeper, _, shell := newKeeper(t)
	shell("rm -r data/*; mkdir data/pgsql_tmp.pghad.made.rehearsal data/" + major.SeedDir)
	_, err := keeper.Inspect()
	require.ErrorIs(t, err, pg.ErrNoData)
}

// A backup tool refuses a tablespace that contains the remains of an earlier attempt. The location
// may also hold another server's files, which must stay.
func TestDeleteUnusedPartialRestore(t *testing.T) {
	t.Parallel()
	const manifest = `printf '[backup:db]\ndb-id=1\ndb-version="15"\n' >data/backup.manifest`
	for script, left := range map[string]string{
		"true":                            "PG_14_1",
		"rm data/PG_VERSION; " + manifest: "PG_14_1",
		": >data/PG_VERSION; " + manifest: "PG_14_1",
		"rm data/PG_VERSION":              "PG_14_1 PG_15_1",
	} {
		keeper, _, shell := newKeeper(t)
		shell("mkdir -p data/pg_tblspc space/PG_14_1/5 space/PG_15_1/5; ln -s ../../space data/pg_tblspc/16384; " + script)
		require.NoError(t, keeper.DeleteUnused(), script)
		require.Equal(t, left, shell("ls data; ls space"), script)
	}
}

// A killed restore has not checked the links of its copy.
func TestDeleteUnusedKeepsTheBackupsTablespace(t *testing.T) {
	t.Parallel()
	for sinceCreation, left := range map[time.Duration]string{time.Hour: "PG_15_1", -time.Hour: ""} {
		keeper, dir, shell := newKeeper(t)
		shell("mkdir -p data/pg_tblspc space/PG_15_1/5; ln -s ../../space data/pg_tblspc/16384")
		marker := swap.Unfinished{Kind: swap.UnfinishedRestore, CopyBegan: time.Now().Add(sinceCreation)}
		require.NoError(t, swap.UnfinishedFile(host.User{}, dir+"/state").Write(marker))
		require.NoError(t, keeper.DeleteUnused())
		require.Equal(t, left, shell("ls data; ls space"))
	}
}

// An earlier release has named the data directory in pghad.conf, which the retained data must not keep.
func TestRetainedDataIsDetached(t *testing.T) {
	t.Parallel()
	for _, shared := range []bool{false, true} {
		keeper, _, shell := newKeeper(t)
		shell(`printf "port = '5432'\ndata_directory = '$PWD/data'\n" | tee original >data/pghad.conf; touch data/postmaster.pid`)
		require.NoError(t, keeper.SetAside(former.Data{Shared: shared}))
		shell("cd data.former-0; test ! -e postmaster.pid; ! grep ^data_directory pghad.conf")
		require.Equal(t, shared, shell("grep ^include data.former-0/pghad.conf || true") != "")
		require.NoError(t, keeper.Undo(0))
		shell("cmp original data/pghad.conf")
	}
}

func TestOwnFilesSurviveAFailedAttempt(t *testing.T) {
	t.Parallel()
	keeper, _, shell := newKeeper(t)
	shell("echo work_mem=7MB >data/postgresql.conf; mkdir -p state/own.postgresql.conf/obstacle")
	require.Error(t, keeper.SetAside(former.Data{}))
	shell("rm -r state/own.postgresql.conf")
	require.NoError(t, keeper.SetAside(former.Data{}))
	shell("mkdir data/pg_wal; echo 15 >data/PG_VERSION")
	require.NoError(t, keeper.Configure())
	require.Contains(t, shell("cat data/postgresql.conf"), "work_mem=7MB")
}

func TestUndoWithAnUnreadableJournalDeletesNothing(t *testing.T) {
	t.Parallel()
	keeper, dir, shell := newKeeper(t)
	shell("echo work_mem=7MB >data/postgresql.conf")
	require.NoError(t, keeper.SetAside(former.Data{}))
	shell("echo garbage >state/former-0.json")
	require.Error(t, keeper.Undo(0))
	require.FileExists(t, dir+"/state/own.postgresql.conf")
}
