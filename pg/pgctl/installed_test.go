package pgctl

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

func TestMinorUpgradeNeedsRestart(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	b := &base{
		cfg:      Config{BinDir: fakeBinaries(t, "15.17"), version: 150017},
		clock:    mock,
		log:      slog.New(slog.DiscardHandler),
		lifetime: t.Context(),
	}
	i := newInstallation(b)
	runs := filepath.Join(t.TempDir(), "runs")
	install := func(version string) {
		script := "#!/bin/sh\nprintf x >>" + runs + "\necho 'postgres (PostgreSQL) " + version + "'\n"
		require.NoError(t, testbed.WriteExecutable(i.path()+".new", []byte(script)))
		require.NoError(t, os.Rename(i.path()+".new", i.path()))
	}
	// Each version has its own postmaster, whose process ID does not exist.
	afterCheck := func(running int) bool {
		mock.Add(installationInterval)
		i.needsRestart(-running, running)
		b.tasks.Wait()
		return i.needsRestart(-running, running)
	}
	require.False(t, afterCheck(150017))

	install("15.18")
	require.True(t, afterCheck(150017))
	require.True(t, afterCheck(150017))
	require.False(t, i.needsRestart(-150018, 150018), "a restart takes effect before the next check")
	require.False(t, afterCheck(150018))

	install("16.1")
	require.False(t, afterCheck(150018), "another major version could not start")
	install("broken")
	require.False(t, afterCheck(150018))
	require.False(t, afterCheck(150018))

	marks, err := os.ReadFile(runs)
	require.NoError(t, err)
	require.Len(t, marks, 3, "each new binary runs once")
}
