package bindir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// fakeBinaries returns a directory of scripts that report the given PostgreSQL version.
func fakeBinaries(t *testing.T, version string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range binaries {
		script := "#!/bin/sh\necho \"" + name + " (PostgreSQL) " + version + "\"\n"
		require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, name), []byte(script)))
	}
	return dir
}

func TestNewestBinDir(t *testing.T) {
	t.Parallel()
	old, fifteen, sixteen := fakeBinaries(t, "15.9"), fakeBinaries(t, "15.18 (Debian 15.18-0+deb12u1)"), fakeBinaries(t, "16.2")
	client := fakeBinaries(t, "17.1")
	require.NoError(t, os.Remove(filepath.Join(client, "initdb")))
	dirs := []string{old, fifteen, sixteen, client, "/nowhere"}
	require.Equal(t, sixteen, newestBinDir(dirs, 0), "a client-only installation must be ignored")
	require.Equal(t, fifteen, newestBinDir(dirs, 15))
	require.Empty(t, newestBinDir(dirs, 14))
	later := fakeBinaries(t, "20.1")
	require.Equal(t, sixteen, newestBinDir(append(dirs, later), 0), "a supported version must be preferred")
	require.Equal(t, later, newestBinDir([]string{later}, 0))
}

func TestParseVersion(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		"postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n": 150018,
		"postgres (PostgreSQL) 13.2":                             130002,
		"postgres (PostgreSQL) 19devel":                          190000,
		"postgres (PostgreSQL) 18beta1":                          180000,
		"postgres (PostgreSQL) 9.6.24":                           90006,
	} {
		version, err := parseVersion(text)
		require.NoError(t, err, text)
		require.Equal(t, want, version, text)
	}
	for _, text := range []string{"", "etcd 3", "postgres (PostgreSQL)", "postgres (PostgreSQL) devel"} {
		_, err := parseVersion(text)
		require.Error(t, err, text)
	}
}
