//go:build linux

package pgctl

import (
	"bufio"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
)

// TestFenceIgnoresSleepNotYetStarted covers a startup process that has set its wait event but is
// not asleep yet. The sleep that follows the sample must not be counted as a second sleep.
func TestFenceIgnoresSleepNotYetStarted(t *testing.T) {
	t.Parallel()
	look := func(script string) fenceSample {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", `trap "" HUP; echo ready; `+script)
		_, err := cmd.StdinPipe() // keeps stdin open without input
		require.NoError(t, err)
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait() // fails because the process was killed
		})
		_, err = bufio.NewReader(out).ReadString('\n')
		require.NoError(t, err)
		return fenceSample{standby: true, upstreamCleared: true, startup: cmd.Process.Pid, wait: fenceWait, received: 2, replayed: 1}
	}
	after := func(before fenceSample) fenceSample {
		next := before
		next.slept = before.counted + 1
		return next
	}
	busy := look("while :; do :; done")
	require.NoError(t, busy.wake())
	next := busy
	next.slept, _, _ = process.SleepCount(busy.startup)
	next.slept++ // simulate the start of the sleep
	require.False(t, next.fenced(busy))

	idle := look("read nothing")
	require.Eventually(t, func() bool {
		return idle.wake() == nil && after(idle).fenced(idle)
	}, time.Minute, time.Millisecond, "a sleep after the counted one must complete the fence")
}
