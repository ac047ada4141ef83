package priority

import (
	"fmt"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

func TestChildren(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		adjust    func(int)
		own, want int
	}{
		"server":                   {Lower, 10, 15},
		"server of a raised agent": {Lower, -10, 0},
		"tool":                     {Reset, 10, 10},
		"tool of a raised agent":   {Reset, -10, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runtime.LockOSThread() // the thread and its priority are discarded with the goroutine
			if err := syscall.Setpriority(syscall.PRIO_PROCESS, 0, c.own); err != nil {
				testbed.Skipf(t, "could not set the nice value: %v", err)
			}
			// Like a backend, the grandchild has its own process group.
			cmd := exec.CommandContext(t.Context(), "sh", "-c", `setsid sh -c 'echo $$; read -r line'; true`)
			input, err := cmd.StdinPipe()
			require.NoError(t, err)
			output, err := cmd.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())
			var grandchild int
			_, err = fmt.Fscan(output, &grandchild)
			require.NoError(t, err)

			c.adjust(cmd.Process.Pid)
			for pid, want := range map[int]int{0: c.own, cmd.Process.Pid: c.want, grandchild: c.want} {
				nice, ok := niceOf(pid)
				require.True(t, ok)
				require.Equal(t, want, nice)
			}
			require.NoError(t, input.Close())
			require.NoError(t, cmd.Wait())
		})
	}
}
