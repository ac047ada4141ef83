//go:build linux

package pgctl

import (
	"bufio"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// TestFenceCountsNoSleepThatHasNotBegun: a startup process that names its wait event, and has
// not gone to sleep yet, sleeps once after the look. That is no second sleep.
func TestFenceCountsNoSleepThatHasNotBegun(t *testing.T) {
	t.Parallel()
	look := func(script string) fenceLook {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", `trap "" HUP; echo ready; `+script)
		_, err := cmd.StdinPipe() // from which nothing comes
		require.NoError(t, err)
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait() // it was killed
		})
		_, err = bufio.NewReader(out).ReadString('\n')
		require.NoError(t, err)
		return fenceLook{standby: true, deaf: true, startup: cmd.Process.Pid, wait: fenceWait, received: 2, replayed: 1}
	}
	after := func(before fenceLook) fenceLook {
		next := before
		next.slept = before.counted + 1
		return next
	}
	busy := look("while :; do :; done")
	require.NoError(t, busy.wake())
	next := busy
	next.slept, _, _ = process.SleepCount(busy.startup)
	next.slept++ // now it has gone to sleep
	require.False(t, next.fenced(busy))

	idle := look("read nothing")
	require.Eventually(t, func() bool {
		return idle.wake() == nil && after(idle).fenced(idle)
	}, time.Minute, time.Millisecond, "a sleep after one that was counted is another one")
}
