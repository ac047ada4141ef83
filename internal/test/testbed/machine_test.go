package testbed

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeMachine returns a Machine with a fake agent, identified by its command line, and a fake
// postmaster and backend, identified by their working directory.
func fakeMachine(t *testing.T) Machine {
	t.Helper()
	dir := Dir(t)
	m := Machine{Dir: dir, Data: filepath.Join(dir, "data")}
	require.NoError(t, os.Mkdir(m.Data, 0o755))
	server := exec.Command("sh", "-c", "sleep 1000 & wait")
	server.Dir = m.Data
	agent := exec.Command("sh", "-c", "while :; do sleep 1000; done", dir+"/agent.yml")
	agent.Dir = dir // so that its children are found too
	for _, cmd := range []*exec.Cmd{server, agent} {
		_, err := launch(cmd)
		require.NoError(t, err)
	}
	t.Cleanup(func() { require.NoError(t, m.Kill(context.Background())) })
	require.Eventually(t, func() bool { return len(serverProcesses(m.Data)) == 2 && len(m.agents()) == 2 }, waitTimeout, time.Millisecond)
	return m
}

func TestMachine(t *testing.T) {
	t.Parallel()
	t.Run("usage separates agents from the server", func(t *testing.T) {
		t.Parallel()
		m := fakeMachine(t)
		agents, err := m.AgentUsage()
		require.NoError(t, err)
		all, err := m.Usage()
		require.NoError(t, err)
		require.Positive(t, agents.PSS)
		require.Equal(t, agents.Processes+2, all.Processes)
	})
	t.Run("KillAgents spares the server", func(t *testing.T) {
		t.Parallel()
		m := fakeMachine(t)
		servers := serverProcesses(m.Data)
		require.NoError(t, m.KillAgents(t.Context()))
		require.Empty(t, m.agents())
		require.True(t, servers[0].alive() && servers[1].alive())
		require.ErrorContains(t, m.KillAgents(t.Context()), "no agent is running")
	})
	t.Run("KillPostmaster kills only the postmaster", func(t *testing.T) {
		t.Parallel()
		m := fakeMachine(t)
		servers := serverProcesses(m.Data)
		require.NoError(t, m.KillPostmaster())
		require.Eventually(t, func() bool { return !servers[0].alive() }, waitTimeout, time.Millisecond)
		require.True(t, servers[1].alive())
		require.NotEmpty(t, m.agents())
	})
	t.Run("freeze and thaw", func(t *testing.T) {
		t.Parallel()
		m := fakeMachine(t)
		state := func(want byte) func() bool {
			return func() bool {
				p, found := readProc(serverProcesses(m.Data)[1].pid)
				return found && p.state == want
			}
		}
		require.NoError(t, m.Freeze())
		require.Eventually(t, state('T'), waitTimeout, time.Millisecond)
		require.NoError(t, m.Thaw())
		require.Eventually(t, state('S'), waitTimeout, time.Millisecond)
	})
	t.Run("Kill includes suspended processes", func(t *testing.T) {
		t.Parallel()
		m := fakeMachine(t)
		require.NoError(t, signalAll(m.agents(), syscall.SIGSTOP))
		require.NoError(t, m.Kill(t.Context()))
		require.Empty(t, processesIn(m.Dir))
		require.ErrorContains(t, m.KillPostmaster(), "no postmaster is running")
	})
}
