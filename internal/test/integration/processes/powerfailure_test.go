package processes_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// TestPowerFailureOfAll simulates a simultaneous power failure on all hosts, which then boot in a
// different order. Their lock files are empty or contain PIDs that other programs now use. The
// cluster must recover automatically, with every acknowledged row.
func TestPowerFailureOfAll(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	for _, name := range c.Names() {
		require.NoError(t, c.KillNode(name))
	}
	for i, name := range c.Names() {
		config, err := c.ConfigFile(name)
		require.NoError(t, err)
		locks := 0
		require.NoError(t, filepath.WalkDir(filepath.Dir(config), func(path string, _ fs.DirEntry, err error) error {
			if isLock, _ := regexp.MatchString(`/(postmaster\.pid|\.s\.PGSQL\.\d+\.lock)$`, path); err != nil || !isLock {
				return err
			}
			locks++
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			_, rest, _ := strings.Cut(string(text), "\n")
			return os.WriteFile(path, []byte([]string{otherProgram(t, path) + "\n" + rest, "", "\x00\x00\x00\x00"}[i]), 0o600)
		}))
		require.Equal(t, 2, locks, name)
	}
	for _, name := range slices.Backward(c.Names()) {
		require.NoError(t, c.StartNode(name))
	}
	c.check(c.awaitHealthy(""))
}

// otherProgram starts an unrelated process as the owner of the given file and returns its PID.
func otherProgram(t *testing.T, like string) string {
	t.Helper()
	info, err := os.Stat(like)
	require.NoError(t, err)
	owner, ok := info.Sys().(*syscall.Stat_t)
	require.True(t, ok)
	cmd := exec.Command("cat") // runs until its input is closed
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	}
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = input.Close()
		_ = cmd.Wait() // the exit status is irrelevant
	})
	return strconv.Itoa(cmd.Process.Pid)
}
