package daemon

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestWatchdogThatCannotBeDisarmed(t *testing.T) {
	t.Parallel()
	class := t.TempDir()
	for name, value := range map[string]string{"watchdog0": "1\n", "watchdog1": "0\n"} {
		require.NoError(t, os.Mkdir(filepath.Join(class, name), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(class, name, "nowayout"), []byte(value), 0o600))
	}
	warnings := func(device string) []config.Problem {
		return watchdogWarnings(&config.Config{Guard: config.Guard{Program: "/usr/bin/pghad-guard", Watchdog: device}}, class)
	}
	for _, device := range []string{"/dev/watchdog", "/dev/watchdog0"} {
		require.Len(t, warnings(device), 1)
		require.Contains(t, warnings(device)[0].String(), device+" cannot be disarmed")
	}
	for _, device := range []string{"", "/dev/watchdog1", "/dev/watchdog2"} {
		require.Empty(t, warnings(device))
	}
}
