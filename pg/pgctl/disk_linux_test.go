package pgctl_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// namespacesVariable is set when a test is running in its own namespaces; see mayMount.
const namespacesVariable = "PGCTL_TEST_NAMESPACES"

// mayMount reports whether the test can mount file systems. Without root, it reruns the test in a
// user namespace and returns false, in which case the caller must return.
func mayMount(t *testing.T) bool {
	t.Helper()
	if os.Geteuid() == 0 || os.Getenv(namespacesVariable) != "" {
		return true
	}
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.run", "^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), namespacesVariable+"=1")
	const capSysAdmin = 21
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: os.Geteuid(), HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: os.Getegid(), HostID: os.Getegid(), Size: 1}},
		AmbientCaps: []uintptr{capSysAdmin},
	}
	out, err := cmd.CombinedOutput()
	if failed := (*exec.ExitError)(nil); err != nil && !errors.As(err, &failed) {
		testbed.Skipf(t, "mounting requires root or a user namespace: %v", err)
	}
	require.NoError(t, err, string(out))
	require.Contains(t, string(out), "--- PASS: "+t.Name(), "the test must not be skipped in the namespace")
	return false
}

// mountTmpfs mounts a tmpfs of the given size at path.
func mountTmpfs(t *testing.T, path string, megabytes int) {
	t.Helper()
	require.NoError(t, os.MkdirAll(path, 0o755))
	if err := syscall.Mount("pgctl-test", path, "tmpfs", 0, "mode=755,size="+strconv.Itoa(megabytes)+"m"); err != nil {
		testbed.Skipf(t, "could not mount tmpfs: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(path, syscall.MNT_DETACH)) })
}

func TestDiskFullFault(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a := newPrimary(t, "a")
	b := newNode(t, "b", func(cfg *pgctl.Config) {
		disk := filepath.Join(filepath.Dir(cfg.DataDir), "disk")
		mountTmpfs(t, disk, 12)
		cfg.DataDir = filepath.Join(disk, "data")
	})
	requireFault(t, b.Init(b.ctx()), pg.ErrDiskFull, b.cfg.DataDir)
	_, err := b.OnDisk(b.ctx())
	require.True(t, errors.Is(err, pg.ErrIncompleteCopy) || errors.Is(err, pg.ErrNoData), "a failed initdb must not leave usable data: %v", err)
	require.Error(t, b.StartStandby(b.ctx(), pg.Upstream{}))
	require.NoError(t, os.RemoveAll(b.cfg.DataDir))

	_, err = b.Clone(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrDiskFull, filepath.Dir(b.cfg.DataDir))
	require.ErrorContains(t, err, "but the clone needs")
	require.NoDirExists(t, b.cfg.DataDir+".new", "the partial copy must be removed")
	require.NotContains(t, err.Error(), a.cfg.ReplicationPassword)

	// Fill the state directory, so that the controller cannot write its state files.
	c := newNode(t, "c", func(cfg *pgctl.Config) {
		mountTmpfs(t, cfg.StateDir, 1)
	})
	full := filepath.Join(c.cfg.StateDir, "full")
	_ = os.WriteFile(full, make([]byte, 2<<20), 0o600) // fails once the disk is full
	_, err = c.Clone(c.ctx(), a.up("c"))
	requireFault(t, err, pg.ErrDiskFull, c.cfg.StateDir)
	require.NoError(t, os.Remove(full))
	_, err = c.Clone(c.ctx(), a.up("c"))
	require.NoError(t, err)
}

// TestSelfCheckOfAFrozenDisk covers a disk that blocks writes while connections and reads still
// work. Only one session may hang, rather than one for each check.
func TestSelfCheckOfAFrozenDisk(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var disk string
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		disk = filepath.Join(filepath.Dir(cfg.DataDir), "disk")
		mountLoop(t, disk)
		cfg.DataDir = filepath.Join(disk, "data")
	})
	require.NoError(t, a.SelfCheck(a.ctx()))
	run := func(flag string) error { return exec.Command("fsfreeze", flag, disk).Run() }
	frozen := false
	freeze := func() { require.NoError(t, run("-f")); frozen = true }
	thaw := func() {
		if frozen {
			frozen = false
			require.NoError(t, run("-u"))
		}
	}
	freeze()
	t.Cleanup(thaw)
	require.ErrorIs(t, a.SelfCheck(a.shortCtx()), context.DeadlineExceeded)
	for range 3 {
		require.ErrorContains(t, a.SelfCheck(a.ctx()), "has not finished")
	}
	require.Equal(t, pg.HealthAlive, a.status().Health, "read-only queries must still work")

	// Let the disk complete the write, and then freeze it again.
	thaw()
	a.await("the write finishes", a.SelfWriteFinished)
	freeze()
	require.NoError(t, a.SelfCheck(a.ctx()), "the completed write must satisfy the next check")
	require.ErrorIs(t, a.SelfCheck(a.shortCtx()), context.DeadlineExceeded, "the completed write must count only once")
	thaw()
	a.await("the self-check succeeds again", func() bool { return a.SelfCheck(a.ctx()) == nil })
}

// mountLoop mounts an ext4 image, which can be frozen. It skips the test if mounting is not
// permitted.
func mountLoop(t *testing.T, path string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(path, 0o755))
	image := path + ".img"
	for _, command := range []string{"truncate -s 300M " + image, "mkfs.ext4 -q -F " + image, "mount -o loop " + image + " " + path, "chmod 755 " + path} {
		argv := strings.Fields(command)
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			testbed.Skipf(t, "could not mount a loop device: %s: %v: %s", command, err, bytes.TrimSpace(out))
		}
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(path, syscall.MNT_DETACH)) })
}
