package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

func TestDiskWithoutADeviceHangsOnlyAfterALongWait(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("/dev/shm", "pghad-test-") //nolint:usetesting // needs a file system without a block device
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	// Opening a named pipe for writing blocks until it has a reader.
	pipe := filepath.Join(dir, probeDir, probeFile)
	require.NoError(t, os.Mkdir(filepath.Dir(pipe), 0o700))
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	clk := clock.NewMock()
	probe := &diskProbe{base: &base{cfg: Config{DataDir: dir}, clock: clk}, dir: probeDir}
	check := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return probe.check(ctx)
	}

	require.NoError(t, check(10*time.Millisecond))
	clk.Add(unmeteredPatience)
	require.ErrorContains(t, check(10*time.Millisecond), "completes no writes")

	reader, err := os.OpenFile(pipe, os.O_RDWR, 0)
	require.NoError(t, err)
	require.NoError(t, check(time.Minute))
	require.NoError(t, reader.Close())
}

func TestPidFileOutlivesItsDisk(t *testing.T) {
	t.Parallel()
	p := &server{base: &base{cfg: Config{DataDir: t.TempDir()}}}
	path := filepath.Join(p.cfg.DataDir, "postmaster.pid")
	link := func(target string) {
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Symlink(target, path))
	}
	const failsWithEIO = "/proc/self/mem" // Nothing is mapped at its start.

	link(failsWithEIO)
	_, err := p.readPidFile()
	require.ErrorIs(t, err, syscall.EIO, "nothing is known yet")

	require.NoError(t, os.Remove(path))
	require.NoError(t, os.WriteFile(path, []byte("4711\n"), 0o600))
	written, err := p.readPidFile()
	require.NoError(t, err)
	link(failsWithEIO)
	remembered, err := p.readPidFile()
	require.NoError(t, err)
	require.Equal(t, written, remembered)

	link(path)
	_, err = p.readPidFile()
	require.ErrorIs(t, err, syscall.ELOOP, "another server could start on this disk")
}
