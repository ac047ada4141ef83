package process

import (
	"log/slog"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func startSleeper(t *testing.T) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // The context has killed it.
	return cmd
}

// stopInTurn calls StopServer for a server whose postmaster is each of the processes in turn.
func stopInTurn(t *testing.T, signal syscall.Signal, postmasters ...*exec.Cmd) error {
	t.Helper()
	return StopServer(t.Context(), slog.New(slog.DiscardHandler), signal, func() (int, error) {
		if len(postmasters) == 0 {
			return 0, nil
		}
		pid := postmasters[0].Process.Pid
		postmasters = postmasters[1:]
		return pid, nil
	})
}

func TestStopServerSignalsARestartedServer(t *testing.T) {
	t.Parallel()
	first := startSleeper(t)
	second := startSleeper(t)
	require.NoError(t, stopInTurn(t, syscall.SIGTERM, first, second))
	require.EqualError(t, first.Wait(), "signal: terminated")
	require.EqualError(t, second.Wait(), "signal: terminated")
}

func TestStopServerAcceptsAnExitBeforeTheSignal(t *testing.T) {
	t.Parallel()
	server := startSleeper(t)
	require.NoError(t, server.Process.Kill())
	require.Error(t, server.Wait())
	require.NoError(t, stopInTurn(t, 0, server)) // Signal 0 cannot harm a process that reuses the PID.
}

func TestStopServerReportsAFailedSignal(t *testing.T) {
	t.Parallel()
	const invalid = syscall.Signal(1000)
	require.ErrorIs(t, stopInTurn(t, invalid, startSleeper(t)), syscall.EINVAL)
}
