package guard_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/test/testbed"
)

// defaultLockLimit is systemd's default for RLIMIT_MEMLOCK.
const defaultLockLimit = 8 << 20

func limitLockedMemory() error {
	return unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: defaultLockLimit, Max: defaultLockLimit})
}

func TestExecutableIsLockedUnderALimit(t *testing.T) {
	t.Parallel()
	if build, ok := debug.ReadBuildInfo(); ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("with the race detector, the executable is larger than the limit")
	}
	var limit unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit))
	if limit.Max < defaultLockLimit {
		testbed.Skipf(t, "the limit for locked memory is only %d bytes", limit.Max)
	}
	dir := testbed.Dir(t)
	uid := -1
	if os.Geteuid() == 0 { // The limit does not apply to root.
		uid = 65534
		require.NoError(t, os.Chown(dir, uid, uid))
	}
	cfg := setup{Socket: filepath.Join(dir, "guard", "socket"), IdleTimeout: waitTimeout}
	p := startProcess(t, "guard", roleOptions{Guard: cfg, LimitLocks: true}, uid)
	p.await("ready")
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	require.NoError(t, err)
	require.Regexp(t, `VmLck:\s+[1-9]`, string(status))
}
