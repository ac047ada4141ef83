package reaper_test

import (
	"bufio"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/reaper"
)

// waitTimeout bounds the wait for an event that normally takes milliseconds.
const waitTimeout = 20 * time.Second

// start starts a reaper and returns a channel of the PIDs that it reaps.
func start(t *testing.T) <-chan int {
	t.Helper()
	reaped := make(chan int, 100)
	r, err := reaper.Start(reaper.Config{Reaped: func(pid int) { reaped <- pid }})
	require.NoError(t, err)
	t.Cleanup(r.Stop)
	return reaped
}

// orphan creates an orphaned process, and returns its PID and a function that makes it exit.
func orphan(t *testing.T) (pid int, end func()) {
	t.Helper()
	cmd := exec.Command("sh", "-c", "exec 3<&0; (read line <&3) >/dev/null & echo $!")
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	pid, err = strconv.Atoi(strings.TrimSpace(line))
	require.NoError(t, err)
	_, err = cmd.Process.Wait() // not cmd.Wait, which would close the input
	require.NoError(t, err)
	return pid, func() { require.NoError(t, in.Close()) }
}

func TestOrphanIsReaped(t *testing.T) {
	reaped := start(t)
	pid, end := orphan(t)
	require.NoError(t, unix.Kill(pid, 0), "the orphan is running")
	end()
	select {
	case got := <-reaped:
		require.Equal(t, pid, got)
	case <-time.After(waitTimeout):
		require.FailNow(t, "the orphan was not reaped")
	}
	require.ErrorIs(t, unix.Kill(pid, 0), unix.ESRCH, "the orphan no longer exists")
}

func TestChildrenOfExecKeepTheirStatus(t *testing.T) {
	reaped := start(t)
	const children = 20
	cmds := make([]*exec.Cmd, children)
	for i := range cmds {
		cmds[i] = exec.Command("sh", "-c", "exit "+strconv.Itoa(i+1))
		require.NoError(t, cmds[i].Start())
	}
	// Wait until all children have exited, without reaping them, so that the reaper could take
	// their status. Reaping an orphan afterwards proves that a sweep has run.
	for _, cmd := range cmds {
		var info unix.Siginfo
		require.NoError(t, unix.Waitid(unix.P_PID, cmd.Process.Pid, &info, unix.WEXITED|unix.WNOWAIT, nil))
	}
	pid, end := orphan(t)
	end()
	require.Equal(t, pid, <-reaped)
	for i, cmd := range cmds {
		var exit *exec.ExitError
		require.ErrorAs(t, cmd.Wait(), &exit)
		require.Equal(t, i+1, exit.ExitCode())
	}
}

func TestStopRestoresTheAttribute(t *testing.T) {
	r, err := reaper.Start(reaper.Config{})
	require.NoError(t, err)
	require.EqualValues(t, 1, attribute(t))
	r.Stop()
	r.Stop()
	require.EqualValues(t, 0, attribute(t))
}
