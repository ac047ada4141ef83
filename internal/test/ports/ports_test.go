package ports

import (
	"context"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFreePorts(t *testing.T) {
	t.Parallel()
	ports, err := Free(50)
	require.NoError(t, err)
	seen := make(map[int]bool)
	for _, port := range ports {
		require.False(t, seen[port], "port allocated twice")
		seen[port] = true
		require.GreaterOrEqual(t, port, lowestPort)
		require.Less(t, port, firstEphemeralPort(), "the port should be below the ephemeral range")
	}
}

func TestProbeFindsPortInUse(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	address, ok := taken.Addr().(*net.TCPAddr)
	require.True(t, ok)
	require.ErrorIs(t, probePort(address.Port), syscall.EADDRINUSE)
}

// TestFreePortsWhileForking verifies that a port is usable immediately, although a forked child
// holds a copy of every socket until it executes its program.
func TestFreePortsWhileForking(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	var forks sync.WaitGroup
	defer forks.Wait()
	defer stop()
	for range 2 {
		forks.Go(func() {
			for ctx.Err() == nil {
				_ = exec.CommandContext(ctx, "true").Run() // killed at the end of the test
			}
		})
	}
	for range 300 {
		address, err := Address()
		require.NoError(t, err)
		listener, err := net.Listen("tcp", address)
		require.NoError(t, err)
		require.NoError(t, listener.Close())
	}
}
