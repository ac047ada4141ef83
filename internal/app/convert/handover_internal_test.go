package convert

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// failingSystemctl replaces systemctl with a program that fails. The result lists the verbs of its calls.
func failingSystemctl(t *testing.T) func() []string {
	t.Helper()
	dir := t.TempDir()
	program := filepath.Join(dir, "systemctl")
	require.NoError(t, os.WriteFile(program, []byte("#!/bin/sh\necho \"$1\" >>\"$0.calls\"\nexit 1\n"), 0o700))
	require.NoError(t, os.WriteFile(program+".calls", nil, 0o600))
	t.Setenv("PATH", dir)
	return func() []string {
		calls, err := os.ReadFile(program + ".calls")
		require.NoError(t, err)
		return strings.Fields(string(calls))
	}
}

func TestRestartAgentOnHold(t *testing.T) {
	calls := failingSystemctl(t)
	j := &Journal{StateDir: os.DevNull}
	require.Error(t, j.restartAgentOnHold(t.Context()))
	require.Empty(t, calls(), "the agent must not restart without its hold file")

	j.StateDir = t.TempDir()
	require.Error(t, j.restartAgentOnHold(t.Context()))
	require.Equal(t, []string{"stop", "start"}, calls())
}

func TestFailedRevertKeepsTheSlots(t *testing.T) {
	calls := failingSystemctl(t)
	j := &Journal{DataDir: t.TempDir(), StateDir: os.DevNull, Slots: []string{"db2"}}
	slot := filepath.Join(j.DataDir, "pg_replslot", "db2")
	require.NoError(t, os.MkdirAll(slot, 0o700))
	require.Error(t, j.revert(t.Context()))
	require.DirExists(t, slot)
	require.Empty(t, calls())
}

func TestFailedInstallationKeepsTheSignalFile(t *testing.T) {
	t.Parallel()
	j := &Journal{DataDir: t.TempDir(), StateDir: t.TempDir()}
	require.NoError(t, writeDirectory(filepath.Join(j.StateDir, standaloneDir), map[string]string{conf.MainFile: "", conf.HBAFile: "", conf.IdentFile: ""}))
	require.NoError(t, writeDirectory(j.DataDir, map[string]string{"standby.signal": "", conf.MainFile + leftSuffix: ""}))
	require.NoError(t, os.Mkdir(filepath.Join(j.DataDir, conf.MainFile), 0o700))
	require.Error(t, j.installFiles())
	require.FileExists(t, filepath.Join(j.DataDir, "standby.signal"))
}

func TestUnknownPostmasterIsNotInspected(t *testing.T) {
	t.Parallel()
	dataDir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dataDir, "postmaster.pid"), 0o700))
	_, err := findService(t.Context(), setup.Place{}, "orders", server{Settings: map[string]string{"data_directory": dataDir}})
	require.Error(t, err)
	require.NotErrorIs(t, err, os.ErrNotExist, "process 0 must not be inspected")
}
