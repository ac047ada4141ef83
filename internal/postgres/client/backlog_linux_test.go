package client

import (
	"context"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/test/prove"
)

// setLoopback sets the flags of the loopback interface in the network namespace of the calling thread.
func setLoopback(t *testing.T, flags uint16) {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	require.NoError(t, err)
	defer unix.Close(fd) //nolint:errcheck // nothing was written
	request, err := unix.NewIfreq("lo")
	require.NoError(t, err)
	request.SetUint16(flags)
	require.NoError(t, unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, request))
}

func TestUnreachableHostLeavesTheBacklog(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	runtime.LockOSThread() // The thread ends with the test, and so does its namespace.
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		require.NotEqual(t, "true", os.Getenv("CI"), "could not create a network namespace: %v", err)
		t.Skipf("could not create a network namespace: %v", err)
	}
	setLoopback(t, unix.IFF_UP)
	s := newHungServer(t)
	var targets []Target
	for _, purpose := range []Purpose{"closed before the outage", "closed during the outage"} {
		targets = append(targets, s.target(purpose, ""))
	}
	var closeLater []func() error
	for range MaxAbandonedPerDatabase {
		s.abandon(targets[0].Purpose, "")
	}
	for range MaxAbandonedPerDatabase {
		conn, err := targets[1].Dial(t.Context())
		require.NoError(t, err)
		closeLater = append(closeLater, conn.Close)
	}
	setLoopback(t, 0)
	for _, closeConn := range closeLater {
		require.NoError(t, closeConn())
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, target := range targets {
		require.NoError(t, abandoned.awaitRoom(ctx, target), target.Purpose)
	}
}
