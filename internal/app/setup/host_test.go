package setup

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// TestReload verifies that every agent gets SIGHUP, whatever its arguments, and that other holders
// of the lock do not.
func TestReload(t *testing.T) {
	t.Parallel()
	// A child inherits an ignored signal, as under nohup, but not a handled one.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	for name, test := range map[string]struct {
		argument        string
		pidFile, reload bool
	}{
		"custom agent": {"--serve", true, true},
		"restore":      {"restore", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			place := Place{File: filepath.Join(dir, "pghad.yaml")}
			text := fmt.Sprintf("cluster: orders\ndcs: {endpoints: [http://127.0.0.1:1]}\npostgres: {data_dir: /data, state_dir: %q}\n", dir)
			require.NoError(t, os.WriteFile(place.File, []byte(text), 0o600))

			holder := exec.CommandContext(t.Context(), "sleep", "600")
			holder.Args[0], holder.Dir = test.argument, dir
			require.NoError(t, holder.Start())
			pid := fmt.Appendln(nil, holder.Process.Pid)
			require.NoError(t, os.WriteFile(filepath.Join(dir, "lock"), pid, 0o600))
			if test.pidFile {
				require.NoError(t, os.WriteFile(filepath.Join(dir, "agent.pid"), pid, 0o600))
			}

			running, err := place.Reload(t.Context())
			require.NoError(t, err)
			require.Equal(t, test.reload, running)
			want := syscall.SIGHUP
			if !test.reload {
				want = syscall.SIGTERM
				require.NoError(t, holder.Process.Signal(want))
			}
			require.Error(t, holder.Wait())
			status, _ := holder.ProcessState.Sys().(syscall.WaitStatus)
			require.Equal(t, want, status.Signal())
		})
	}
}

// TestResetRefusesSingleUserMode verifies that Reset recognizes the negative process ID of a
// single-user backend.
func TestResetRefusesSingleUserMode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := &config.Config{}
	cfg.Postgres.DataDir = filepath.Join(dir, "data")
	cfg.Postgres.StateDir = filepath.Join(dir, "state")
	require.NoError(t, os.Mkdir(cfg.Postgres.DataDir, 0o700))
	backend := exec.CommandContext(t.Context(), "sleep", "600")
	backend.Dir = cfg.Postgres.DataDir
	require.NoError(t, backend.Start())
	t.Cleanup(func() { _ = backend.Wait() }) // The context has killed it.
	lock := filepath.Join(cfg.Postgres.DataDir, "postmaster.pid")
	require.NoError(t, os.WriteFile(lock, fmt.Appendln(nil, -backend.Process.Pid), 0o600))

	_, err := Place{File: filepath.Join(dir, "pghad.yaml")}.Reset(cfg, time.Now())
	require.ErrorIs(t, err, errRunning)
	require.FileExists(t, lock)
}
