package pgctl

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// fakeBinaries returns a directory of scripts that report the given PostgreSQL version.
func fakeBinaries(t *testing.T, version string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"} {
		script := "#!/bin/sh\necho \"" + name + " (PostgreSQL) " + version + "\"\n"
		require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, name), []byte(script)))
	}
	return dir
}

// TestNewerVersionIsRejected verifies that a newer major version, whose file formats may differ, is
// rejected.
func TestNewerVersionIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	err := Check(Config{
		BinDir: fakeBinaries(t, "20.1"), DataDir: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), SocketDir: dir,
		Name: "a", ReplicationPassword: "secret",
	})
	require.ErrorIs(t, err, pg.ErrUnsupported)
	require.ErrorContains(t, err, "PostgreSQL 20, which this version of pghad does not support")
}

// TestFindBinaries verifies that the binaries matching the data's version are selected, even if a
// newer version is installed.
func TestFindBinaries(t *testing.T) {
	dir, installed := t.TempDir(), testbed.NeedPostgres(t)
	version, err := bindir.Version(installed)
	require.NoError(t, err)
	major := version / 10000
	t.Setenv("PATH", fakeBinaries(t, "18.99"))
	cfg := Config{DataDir: filepath.Join(dir, "data")}
	found := func() int {
		bin, err := cfg.findBinaries()
		require.NoError(t, err)
		version, err := bindir.Version(bin)
		require.NoError(t, err)
		return version / 10000
	}
	require.Equal(t, 18, found(), "without data, the newest version must be selected")
	_, err = bindir.Find(98)
	require.ErrorIs(t, err, pg.ErrBinaries)
	require.ErrorContains(t, err, "no PostgreSQL 98 server found")

	installed, err = bindir.Find(major)
	require.NoError(t, err)
	for _, name := range []string{"data.old", "data"} { // a clone interrupted between its renames, and normal data
		require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name, "PG_VERSION"), []byte(strconv.Itoa(major)+"\n"), 0o600))
		bin, err := cfg.findBinaries()
		require.NoError(t, err)
		require.Equal(t, installed, bin)
		require.NoError(t, os.RemoveAll(filepath.Join(dir, name)))
	}
}
