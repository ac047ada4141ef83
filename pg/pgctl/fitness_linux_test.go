package pgctl_test

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLackOfInodesIsAFullDisk(t *testing.T) {
	t.Parallel()
	if !mayMount(t) {
		return
	}
	a := newNode(t, "a")
	mountTmpfs(t, a.cfg.DataDir, 64)
	require.NoError(t, syscall.Mount("", a.cfg.DataDir, "", syscall.MS_REMOUNT, "nr_inodes=64"))
	require.Empty(t, a.status().DiskFull)
	for i := range 60 {
		require.NoError(t, os.WriteFile(filepath.Join(a.cfg.DataDir, strconv.Itoa(i)), nil, 0o600))
	}
	require.NotEmpty(t, a.status().DiskFull)
}
