package convert

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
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

// newConversion returns a conversion whose state directory is unusable.
func newConversion(t *testing.T) *Conversion {
	t.Helper()
	c, err := Load(setup.Place{File: filepath.Join(t.TempDir(), "pghad.yaml")})
	require.NoError(t, err)
	c.DataDir = t.TempDir()
	c.StateDir = os.DevNull
	return c
}

func TestRestartAgentOnHold(t *testing.T) {
	calls := failingSystemctl(t)
	c := newConversion(t)
	require.Error(t, c.restartAgentOnHold(t.Context()))
	require.Empty(t, calls(), "the agent must not restart without its hold file")

	c.StateDir = t.TempDir()
	require.Error(t, c.restartAgentOnHold(t.Context()))
	require.Equal(t, []string{"stop", "start"}, calls())
}

func TestFailedRevertKeepsTheSlots(t *testing.T) {
	calls := failingSystemctl(t)
	c := newConversion(t)
	c.Slots = []string{"db2"}
	slot := filepath.Join(c.DataDir, "pg_replslot", "db2")
	require.NoError(t, os.MkdirAll(slot, 0o700))
	require.Error(t, c.revert(t.Context()))
	require.DirExists(t, slot)
	require.Empty(t, calls())
}

func TestUnknownPostmasterIsNotInspected(t *testing.T) {
	t.Parallel()
	dataDir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dataDir, "postmaster.pid"), 0o700))
	_, err := findService(t.Context(), setup.Place{}, "orders", server{Settings: map[string]string{"data_directory": dataDir}})
	require.Error(t, err)
	require.NotErrorIs(t, err, os.ErrNotExist, "process 0 must not be inspected")
}

// TestJournalFile verifies that the file of an earlier release opens, and that it keeps its mode.
func TestJournalFile(t *testing.T) {
	t.Parallel()
	place := setup.Place{File: filepath.Join(t.TempDir(), "pghad.yaml")}
	c, err := Load(place)
	require.NoError(t, err)
	require.Empty(t, c.Phase)

	path := filepath.Join(place.Dir(), "handover.json")
	require.NoError(t, place.WriteSystemFile(path, `{"phase": "stopping", "data_dir": "/data"}`))
	c, err = Load(place)
	require.NoError(t, err)
	require.Equal(t, handover.Stopping, c.Phase)
	require.Equal(t, "/data", c.DataDir)

	require.NoError(t, c.Save(handover.Managed))
	saved, err := Load(place)
	require.NoError(t, err)
	require.Equal(t, c, saved)
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o644), info.Mode())
}
