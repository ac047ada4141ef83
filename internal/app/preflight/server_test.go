package preflight

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestCheckService verifies that a service that would start PostgreSQL without the managed settings
// is rejected.
func TestCheckService(t *testing.T) {
	t.Parallel()
	dir := testbed.Dir(t)
	data, file := filepath.Join(dir, "data"), filepath.Join(dir, "postgresql.conf")
	files := filepath.Join(dir, "*.conf")
	require.NoError(t, os.Mkdir(data, 0o700))
	cfg := load(t, dir, "PGHAD_POSTGRES_COMMANDS_START=true start", "PGHAD_POSTGRES_COMMANDS_STOP=true stop")
	require.NoError(t, checkService(cfg, files))
	settings := "data_directory = '" + data + "'\n"
	require.NoError(t, os.WriteFile(file, []byte(settings), 0o600))
	line := "include '" + filepath.Join(data, "postgresql.conf") + "'"
	require.ErrorContains(t, checkService(cfg, files), "add this as its last line: "+line)
	require.NoError(t, os.WriteFile(file, []byte(settings+line), 0o600))
	require.NoError(t, checkService(cfg, files), "the data directory may still be empty")

	wrong := load(t, dir, "PGHAD_POSTGRES_COMMANDS_START=/none/systemctl start", "PGHAD_POSTGRES_COMMANDS_STOP=true stop")
	require.ErrorContains(t, checkService(wrong, files), "postgres.commands.start: exec: \"/none/systemctl\"")
}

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
