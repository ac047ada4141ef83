package pgctl_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackendsHaveLowerPriority(t *testing.T) {
	t.Parallel()
	own, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0) // from 1 for the lowest priority to 40
	require.NoError(t, err)
	conn, err := newPrimary(t, "a").connect("client")
	require.NoError(t, err)
	backend, err := syscall.Getpriority(syscall.PRIO_PROCESS, int(conn.PID()))
	require.NoError(t, err)
	require.NoError(t, conn.Close(t.Context()))
	require.Less(t, backend, max(own, 2))
}
