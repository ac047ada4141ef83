package pgctl_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// recordingBinaries creates wrappers for the PostgreSQL binaries that record their arguments and
// environment in a file before they run the real binary.
func recordingBinaries(t *testing.T, bin string) (dir, logged string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgbin") //nolint:usetesting // the server's user needs access to the directory
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	logged = filepath.Join(dir, "told")
	require.NoError(t, os.WriteFile(logged, nil, 0o666))
	require.NoError(t, os.Chmod(logged, 0o666)) // override the umask
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"} {
		script := fmt.Sprintf("#!/bin/sh\n{ echo \"$0 $*\"; env; } >> %s\nexec %s \"$@\"\n", logged, filepath.Join(bin, name))
		require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, name), []byte(script)))
	}
	return dir, logged
}

// TestPasswordStaysInThePassfile verifies that the replication password appears only in the
// passfile. It must not be in a command line, an environment, any other file, the controller's log,
// or the server's log, even with statement logging enabled.
func TestPasswordStaysInThePassfile(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const password = "tohuwabohu"
	bin, logged := recordingBinaries(t, needPostgres(t))
	var log testlog.Buffer
	edit := func(cfg *pgctl.Config) {
		keepWAL(cfg)
		cfg.BinDir = bin
		cfg.ReplicationPassword = password
		cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		cfg.Parameters["log_statement"], cfg.Parameters["log_min_duration_statement"] = "all", "0"
		cfg.Parameters["log_replication_commands"], cfg.Parameters["log_connections"] = "on", "on"
	}
	a, b := diverge(t, edit)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)

	// Restore and Adopt create the role on a server that has an existing configuration.
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	c := newNode(t, "c", edit)
	require.NoError(t, c.Restore(c.ctx(), pitr.Backup{Command: []string{"cp", "-a", a.cfg.DataDir + "/.", "{dir}"}}))
	require.NoError(t, c.Adopt(c.ctx(), ""))

	// The password must not appear in errors either.
	wrong := newNode(t, "wrong", edit)
	require.NoError(t, wrong.Close())
	wrong.cfg.ReplicationPassword = password + "!"
	require.NoError(t, os.Remove(filepath.Join(wrong.cfg.StateDir, "passfile"))) // otherwise the previous password would be tried too
	wrong.open()
	_, err = wrong.Clone(wrong.ctx(), b.up("wrong"))
	require.ErrorIs(t, err, pg.ErrPassword)
	require.NotContains(t, err.Error(), password)

	require.NotContains(t, log.String(), password)
	require.Contains(t, log.String(), "started PostgreSQL")
	commands, err := os.ReadFile(logged)
	require.NoError(t, err)
	for line := range strings.Lines(string(commands)) {
		require.NotContains(t, line, password)
	}
	require.Contains(t, string(commands), "pg_rewind -D")
	for _, n := range []*node{a, b, c, wrong} {
		root := filepath.Dir(n.cfg.DataDir)
		require.NoError(t, filepath.WalkDir(root, func(path string, entry os.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() || filepath.Base(path) == "passfile" {
				return nil //nolint:nilerr // the file may have just been removed
			}
			if text, err := os.ReadFile(path); err == nil {
				require.False(t, bytes.Contains(text, []byte(password)), path)
			}
			return nil
		}))
	}
}

// TestCheckUpstream verifies that CheckUpstream detects problems without a controller and writes
// nothing.
func TestCheckUpstream(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	cfg := a.cfg
	cfg.DataDir, cfg.StateDir = filepath.Join(filepath.Dir(a.cfg.DataDir), "new"), filepath.Join(filepath.Dir(a.cfg.DataDir), "none")
	require.NoError(t, pgctl.Inspect(cfg).CheckUpstream(a.ctx(), a.up("b")))
	require.NoDirExists(t, cfg.StateDir)
	require.NoDirExists(t, cfg.DataDir)
	witness := pgctl.WitnessConfig{Dir: cfg.DataDir, StateDir: cfg.StateDir, ReplicationPassword: cfg.ReplicationPassword}
	require.NoError(t, pgctl.CheckWitness(a.ctx(), witness, a.up("w")))
	cfg.ReplicationPassword, witness.ReplicationPassword = "wrong", "wrong"
	require.ErrorIs(t, pgctl.Inspect(cfg).CheckUpstream(a.ctx(), a.up("b")), pg.ErrPassword)
	require.ErrorIs(t, pgctl.CheckWitness(a.ctx(), witness, a.up("w")), pg.ErrPassword)
	require.NoDirExists(t, cfg.StateDir)
}
