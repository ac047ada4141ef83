package pgctl_test

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// withoutPtrace drops CAP_SYS_PTRACE from the test process and its children. Root in a container
// lacks that capability by default and must still see its servers. The process re-executes itself,
// which is the only way to drop the capability from all threads.
func withoutPtrace() {
	has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_PTRACE, 0, 0, 0)
	if os.Geteuid() != 0 || err != nil || has == 0 {
		return
	}
	runtime.LockOSThread()
	self, err := os.Executable()
	if err == nil {
		err = unix.Prctl(unix.PR_CAPBSET_DROP, unix.CAP_SYS_PTRACE, 0, 0, 0)
	}
	if err == nil {
		err = syscall.Exec(self, os.Args, os.Environ())
	}
	panic(fmt.Sprintf("could not re-execute without CAP_SYS_PTRACE: %v", err))
}

// asServer makes cmd run as the server's user.
func asServer(tb testing.TB, cmd *exec.Cmd) {
	tb.Helper()
	if os.Geteuid() != 0 {
		return
	}
	found, err := user.Lookup("postgres")
	require.NoError(tb, err)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{
		Uid: uint32(atoi(tb, found.Uid)), Gid: uint32(atoi(tb, found.Gid)),
	}}
}

// TestRunning verifies that Running recognizes only a live PostgreSQL process whose working
// directory is the data directory, under any of their names. An unrelated process with the PID from
// postmaster.pid is not a server.
func TestRunning(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a")
	root := filepath.Dir(a.cfg.DataDir)
	data, link := a.cfg.DataDir, filepath.Join(root, "link")
	a.initialize()
	require.NoError(t, os.Symlink(data, link))
	running := func(dir string) int {
		t.Helper()
		pid, err := process.Running(dir)
		require.NoError(t, err)
		return pid
	}
	require.Zero(t, running(filepath.Join(root, "nowhere")))
	require.Zero(t, running(data), "no postmaster.pid")
	for _, text := range []string{"", "junk", "-1\n", strconv.Itoa(os.Getpid())} {
		a.place(filepath.Join(data, "postmaster.pid"), text)
		require.Zero(t, running(data), text)
	}
	program, err := exec.LookPath("cat") // runs until stdin is closed
	require.NoError(t, err)
	for _, test := range []struct {
		name, dir string
		is        bool
	}{
		{"postgres", data, true},
		{"postmaster", data, true},
		{"edb-postgres", data, true},
		{"cat", data, false},
		{"postgres", root, false},
	} {
		path := filepath.Join(root, test.name)
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Symlink(program, path))
		server := exec.Command(path)
		server.Dir = test.dir
		asServer(t, server)
		input, err := server.StdinPipe()
		require.NoError(t, err)
		require.NoError(t, server.Start())
		pid := server.Process.Pid
		a.place(filepath.Join(data, "postmaster.pid"), strconv.Itoa(pid)+"\n")
		want := 0
		if test.is {
			want = pid
		}
		require.Equal(t, want, running(data), test)
		require.Equal(t, want, running(link), test)
		require.NoError(t, input.Close())
		a.await("the process becomes a zombie", func() bool {
			stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
			require.NoError(t, err)
			return string(stat[len(fmt.Sprintf("%d (%s) ", pid, test.name))]) == "Z"
		})
		require.Zero(t, running(data), test)
		require.NoError(t, server.Wait())
	}
	require.NoError(t, os.Remove(filepath.Join(data, "postmaster.pid")))
}

// startManually starts a server with the given binary, without the controller's knowledge.
func (n *node) startManually(program string) int {
	n.tb.Helper()
	server := exec.Command(program, "-D", n.cfg.DataDir)
	server.Dir = "/"
	server.Env = append(os.Environ(), "LD_LIBRARY_PATH="+filepath.Join(n.cfg.BinDir, "..", "lib")) // needed if the binary is a copy
	asServer(n.tb, server)
	require.NoError(n.tb, server.Start())
	go func() { _ = server.Wait() }() // returns when the server is stopped
	n.await("the server is ready", func() bool {
		one, err := n.trySQL("SELECT 1")
		return err == nil && one == "1"
	})
	return server.Process.Pid
}

// TestServerCalledPostmaster covers a server started through the "postmaster" symlink of PostgreSQL
// 13 to 15, which some systemd units use.
func TestServerCalledPostmaster(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	program := filepath.Join(filepath.Dir(a.cfg.DataDir), "postmaster")
	require.NoError(t, os.Symlink(filepath.Join(a.cfg.BinDir, "postgres"), program))
	for _, restartController := range []bool{false, true} {
		pid := a.startManually(program)
		if os.Geteuid() == 0 {
			_, err := os.Stat(filepath.Join("/proc", strconv.Itoa(pid), "cwd"))
			require.ErrorIs(t, err, os.ErrPermission, "these tests must run without CAP_SYS_PTRACE")
		}
		if restartController {
			require.NoError(t, a.Close())
			a.open()
		}
		status := a.status()
		require.Equal(t, pid, status.Postgres)
		require.Equal(t, pg.ProcessRunning, status.Process)
		require.Equal(t, pg.RolePrimary, status.Role)
		require.ErrorContains(t, a.StartStandby(a.ctx(), pg.Upstream{}), "running as a primary")
		_, err := a.Clone(a.ctx(), a.up("b"))
		require.ErrorContains(t, err, "server is running")
		a.sql("INSERT INTO t VALUES (1)")
		require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
		require.Equal(t, pg.HealthDead, a.status().Health)
		requireGone(t, pid)
	}
}

// TestUnrecognizedServer verifies that the data is left untouched if the shared memory shows that a
// server is running, although its processes are not recognized.
func TestUnrecognizedServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	program := filepath.Join(filepath.Dir(a.cfg.DataDir), "unheard-of")
	text, err := os.ReadFile(filepath.Join(a.cfg.BinDir, "postgres"))
	require.NoError(t, err)
	require.NoError(t, testbed.WriteExecutable(program, text))
	pid := a.startManually(program)

	status := a.status()
	require.Equal(t, pg.HealthUnknown, status.Health)
	require.Contains(t, status.Err, pg.ErrDataInUse.Error())
	require.ErrorIs(t, a.Stop(a.ctx(), pg.StopImmediate), pg.ErrDataInUse)
	start := a.StartStandby(a.ctx(), pg.Upstream{})
	require.ErrorIs(t, start, pg.ErrDataInUse)
	require.ErrorContains(t, start, strconv.Itoa(pid))
	_, err = a.Clone(a.ctx(), a.up("b"))
	require.ErrorIs(t, err, pg.ErrDataInUse)
	require.NoFileExists(t, filepath.Join(a.cfg.DataDir, "standby.signal"))
	a.sql("INSERT INTO t VALUES (1)")

	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	a.await("the postmaster exits", func() bool { return !alive(pid) })
	a.await("the server starts after the crash", func() bool {
		err := a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{})
		if err != nil {
			require.ErrorIs(t, err, pg.ErrDataInUse, "the last backends may still be exiting")
		}
		return err == nil
	})
	require.Equal(t, "1", a.sql("SELECT count(*) FROM t"))
}

// TestSingleUserMode verifies that a start does not kill an operator's single-user backend.
func TestSingleUserMode(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a")
	a.initialize()
	single := exec.Command(filepath.Join(a.cfg.BinDir, "postgres"), "--single", "-D", a.cfg.DataDir, "postgres")
	single.Dir = "/"
	asServer(t, single)
	input, err := single.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, single.Start())
	a.await("the single-user backend starts", func() bool {
		text, err := os.ReadFile(filepath.Join(a.cfg.DataDir, "postmaster.pid"))
		return err == nil && len(text) > 0 && text[0] == '-'
	})
	err = a.StartStandby(a.ctx(), pg.Upstream{})
	require.ErrorIs(t, err, pg.ErrDataInUse)
	require.ErrorContains(t, err, "single-user mode")
	require.NoError(t, input.Close())
	require.NoError(t, single.Wait())
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
}
