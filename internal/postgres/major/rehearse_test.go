package major

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

func TestSchemaCopyOmitsUserData(t *testing.T) {
	t.Parallel()
	const content, zeros, absent = "data", "\x00\x00\x00\x00", ""
	files := map[string]string{
		"global/1262": content, "pg_xact/0000": content, "server.crt": content,
		"base/5/1259": content, "base/5/1259_vm": content, "base/5/pg_filenode.map": content,
		"base/4/16400": content, // in a database that accepts no connections
		"base/5/16384": zeros, "base/5/16384.1": zeros, "base/5/12590": zeros, "pg_tblspc/7/PG_15_1/5/16390": zeros,
		"pg_tblspc/7/PG_14_1/5/16390": absent, "pg_wal/1": absent, "pg_replslot/cdc/state": absent, "postmaster.pid": absent,
	}
	data, space := t.TempDir(), t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(data, "pg_tblspc"), 0o700))
	require.NoError(t, os.Symlink(space, filepath.Join(data, "pg_tblspc", "7")))
	require.NoError(t, os.Symlink(space, filepath.Join(data, "elsewhere")))
	for name := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(data, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(data, name), []byte(content), 0o600))
	}
	c := &schemaCopy{
		Upgrade: &Upgrade{cfg: Config{DataDir: data}, version: 150000}, dir: filepath.Join(t.TempDir(), "copy"),
		catalogs: map[string]bool{"base/5/1259": true}, closed: map[string]bool{"4": true},
	}
	require.NoError(t, os.Mkdir(c.dir, 0o700))
	require.NoError(t, c.plan(""))
	for _, entry := range c.entries {
		require.NoError(t, c.create(entry))
	}
	for name, want := range files {
		got, _ := os.ReadFile(filepath.Join(c.dir, name))
		require.Equal(t, want, string(got), name)
		original, err := os.ReadFile(filepath.Join(data, name))
		require.NoError(t, err)
		require.Equal(t, content, string(original), name)
	}
	require.NoDirExists(t, filepath.Join(c.dir, "elsewhere"))
}

// Clean finds a process that has left the session of its tool, as the servers of pg_upgrade do.
func TestCleanStopsDescendants(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	u := &Upgrade{cfg: Config{NewDir: t.TempDir()}}
	const script = `setsid -f sh -c 'echo $$; exec sleep 600 >/dev/null 2>&1'`
	output, err := u.execute(t.Context(), process.Tool{Argv: []string{"/bin/sh", "-c", script}})
	require.NoError(t, err)
	pid, err := strconv.Atoi(strings.TrimSpace(output))
	require.NoError(t, err)
	require.FileExists(t, procfs.Path(pid, "fd/3"))
	require.NoError(t, Clean(t.Context(), u.cfg.NewDir))
	require.NoFileExists(t, procfs.Path(pid, "fd/3"))
}

func TestCleanLeavesRunningRehearsal(t *testing.T) {
	t.Parallel()
	newDir := filepath.Join(t.TempDir(), "data.made")
	require.NoError(t, os.Mkdir(rehearsalDir(newDir), 0o700))
	owner, err := lockDir(rehearsalDir(newDir))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, owner.Close()) })
	require.NoError(t, Clean(t.Context(), newDir))
	require.DirExists(t, rehearsalDir(newDir))
}

func TestStartFailure(t *testing.T) {
	t.Parallel()
	for log, want := range map[string]string{
		"t LOG:  unrecognized configuration parameter \"x\" in file \"/f\" line 3\nt FATAL:  configuration file \"/f\" contains errors\n": `unrecognized configuration parameter "x"`,
		"t LOG:  starting\nt PANIC:  no room\nt HINT:  Raise it.\nt LOG:  aborting\n":                                                     "no room; Raise it.",
		"": "",
	} {
		require.Equal(t, want, startFailure(log))
	}
}
