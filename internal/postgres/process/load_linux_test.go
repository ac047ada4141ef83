package process_test

import (
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
)

func TestLoadMeter(t *testing.T) {
	t.Parallel()
	start := func(script string) int {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script+"wait")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // it was killed
		return cmd.Process.Pid
	}
	var meter process.LoadMeter
	await := func(pid int, want bool) {
		require.Eventually(t, func() bool { return meter.Overloaded(pid) == want }, time.Minute, 10*time.Millisecond)
	}
	many := runtime.GOMAXPROCS(0) + 1
	await(start(strings.Repeat("sleep 600 & ", many)), false)
	busy := start(strings.Repeat("while :; do :; done & ", many))
	await(busy, true)
	require.NoError(t, syscall.Kill(busy, syscall.SIGSTOP))
	await(busy, false)
}
