package datadir

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParsePidFile(t *testing.T) {
	t.Parallel()
	want := PidFile{PID: 7, Status: "ready", Memory: SharedMemory{Key: 5, ID: 6}, DataDir: "/my data", Port: 5433, SocketDir: "/run"}
	require.Equal(t, want, ParsePidFile("7\n/my data\n1700000000\n5433\n/run\n*\n  5   6\nready   \n"))
	require.Equal(t, PidFile{single: 7, DataDir: "/data"}, ParsePidFile("-7\n/data\n"))
	require.Zero(t, ParsePidFile(""))
}
