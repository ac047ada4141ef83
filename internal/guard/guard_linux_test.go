package guard_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/test/testbed"
)

// waitTimeout bounds every wait in these tests. It expires only on failure.
const waitTimeout = 60 * time.Second

// These constants are the deadlines that the tests use. Tests wait for the "soon" deadline to pass.
// The "later" deadline is only for tests that must act before a deadline and then see it pass, and
// it leaves enough time for that on a busy host. No test reaches the "never" deadline.
const (
	soon  = guard.Duration(300 * time.Millisecond)
	later = guard.Duration(5 * time.Second)
	never = guard.Duration(time.Hour)
)

// noSleep prevents the race detector from delaying process exit.
const noSleep = "GORACE=atexit_sleep_ms=0"

// child is a child process of a test.
type child struct {
	tb     testing.TB
	cmd    *exec.Cmd
	lines  *bufio.Scanner
	log    string // file that receives standard error
	exited chan struct{}
	err    error // result of Wait; valid once exited is closed
}

// startProcess starts the test binary as a child process in the given role (see roleVariable). A
// negative uid means the current user.
func startProcess(tb testing.TB, role string, o roleOptions, uid int) *child {
	tb.Helper()
	p := &child{tb: tb, cmd: exec.Command(executable(tb)), log: filepath.Join(tb.TempDir(), role+".log"), exited: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), noSleep, roleVariable+"="+role, optionsVariable+"="+text(tb, o))
	p.cmd.Dir = "/"
	stderr, err := os.Create(p.log)
	require.NoError(tb, err)
	defer func() { require.NoError(tb, stderr.Close()) }()
	p.cmd.Stderr = stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if uid >= 0 {
		p.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}
	}
	out, writer, err := os.Pipe()
	require.NoError(tb, err)
	p.cmd.Stdout = writer
	require.NoError(tb, p.cmd.Start())
	require.NoError(tb, writer.Close())
	p.lines = bufio.NewScanner(out)
	go func() {
		defer close(p.exited)
		p.err = p.cmd.Wait()
	}()
	tb.Cleanup(func() {
		p.kill()
		require.NoError(tb, out.Close())
		if tb.Failed() {
			log, _ := os.ReadFile(p.log)
			tb.Logf("output of %s:\n%s", role, log)
		}
	})
	return p
}

// executable returns a path to the test binary that every user can execute.
func executable(tb testing.TB) string {
	tb.Helper()
	self, err := os.Executable()
	require.NoError(tb, err)
	if os.Geteuid() != 0 {
		return self
	}
	// Other users need access to the directory, and the hard link must be on the same file system
	// as the test binary.
	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "guard") //nolint:usetesting // see above
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, os.RemoveAll(dir)) })
	require.NoError(tb, os.Chmod(dir, 0o755))
	copied := filepath.Join(dir, "guard.test")
	require.NoError(tb, os.Link(self, copied)) // both are temporary files
	return copied
}

func text(tb testing.TB, o roleOptions) string {
	tb.Helper()
	data, err := json.Marshal(o) //nolint:musttag // internal to the test
	require.NoError(tb, err)
	return string(data)
}

// await reads the process's output up to a line that starts with prefix.
func (p *child) await(prefix string) {
	p.tb.Helper()
	for p.lines.Scan() {
		if strings.HasPrefix(p.lines.Text(), prefix) {
			return
		}
		require.NotContains(p.tb, p.lines.Text(), "error:")
	}
	p.tb.Fatalf("process exited without printing %q: %v", prefix, p.lines.Err())
}

func (p *child) signal(s syscall.Signal) {
	p.tb.Helper()
	require.NoError(p.tb, p.cmd.Process.Signal(s))
}

// freeze sends SIGSTOP to the process and waits until it has stopped.
func (p *child) freeze() {
	p.tb.Helper()
	p.signal(syscall.SIGSTOP)
	require.Eventually(p.tb, func() bool { return stateOf(p.cmd.Process.Pid) == "T" }, waitTimeout, time.Millisecond)
}

func (p *child) thaw() {
	p.tb.Helper()
	p.signal(syscall.SIGCONT)
}

func (p *child) kill() {
	_ = p.cmd.Process.Kill() // it may have exited already
	<-p.exited
}

// code waits for the process to exit and returns its exit code.
func (p *child) code() int {
	p.tb.Helper()
	select {
	case <-p.exited:
		exit := (*exec.ExitError)(nil)
		if p.err != nil && !errors.As(p.err, &exit) {
			require.NoError(p.tb, p.err)
		}
		return p.cmd.ProcessState.ExitCode()
	case <-time.After(waitTimeout):
		require.FailNow(p.tb, "process did not exit")
		return 0
	}
}

// stateOf returns the state letter of a process, or "" if the process does not exist.
func stateOf(pid int) string {
	stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return ""
	}
	return string(bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[0])
}

// alive reports whether the process exists and is not a zombie.
func alive(pid int) bool { state := stateOf(pid); return state != "" && state != "Z" }

// host is a guard and its server.
type host struct {
	*child
	dir    string
	socket string
	server string // path of the server log
}

// startGuard starts a guard that waits for an agent.
func startGuard(tb testing.TB, edit ...func(*setup)) *host {
	tb.Helper()
	dir, err := os.MkdirTemp("", "guard") //nolint:usetesting // other users need access, and the socket path must be short
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, os.RemoveAll(dir)) })
	require.NoError(tb, os.Chmod(dir, 0o755))
	h := &host{dir: dir, socket: filepath.Join(dir, "guard", "socket"), server: filepath.Join(dir, "server.log")}
	cfg := setup{Socket: h.socket, KillAfter: 300 * time.Millisecond, IdleTimeout: waitTimeout}
	for _, change := range edit {
		change(&cfg)
	}
	h.child = startProcess(tb, "guard", roleOptions{Guard: cfg}, -1)
	h.await("ready")
	return h
}

// neverKill keeps SIGKILL from reaching a server that is slow to handle SIGQUIT.
func neverKill(cfg *setup) { cfg.KillAfter = time.Duration(never) }

func (h *host) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	h.tb.Cleanup(cancel)
	return ctx
}

// dial connects an agent. It retries, because the guard may not have noticed yet that the previous
// agent disconnected.
func (h *host) dial() *guard.Client {
	h.tb.Helper()
	var client *guard.Client
	require.Eventually(h.tb, func() bool {
		var err error
		client, err = guard.Dial(h.ctx(), h.socket)
		if !errors.Is(err, guard.ErrBusy) {
			require.NoError(h.tb, err)
		}
		return err == nil
	}, waitTimeout, time.Millisecond)
	h.tb.Cleanup(func() { _ = client.Close() })
	return client
}

// startRequest returns the request that starts the server. The left argument is the time until the
// deadline; if it is zero, the server is not writable.
func (h *host) startRequest(what string, left guard.Duration) guard.Start {
	h.tb.Helper()
	start := guard.Start{
		Argv: []string{executable(h.tb), "a server"},
		Env:  append(os.Environ(), noSleep, roleVariable+"=server", optionsVariable+"="+text(h.tb, roleOptions{What: what})),
		Log:  h.server,
	}
	if left != 0 {
		start.Deadline = &guard.Deadline{Left: left}
	}
	return start
}

// start starts a server, waits until it is ready, sets its deadline, and returns its process ID.
// The left argument is the time until the deadline; if it is zero, the server is not writable.
func (h *host) start(client *guard.Client, what string, left guard.Duration) int {
	h.tb.Helper()
	from := guard.Duration(0)
	if left != 0 {
		from = never
	}
	pid, err := client.Start(h.ctx(), h.startRequest(what, from))
	require.NoError(h.tb, err)
	h.tb.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGKILL) })
	h.awaitServer("ready")
	if left != 0 {
		_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: left})
		require.NoError(h.tb, err)
	}
	return pid
}

// awaitServer waits until the server log contains the given text.
func (h *host) awaitServer(what string) {
	h.tb.Helper()
	require.Eventually(h.tb, func() bool { return strings.Contains(h.serverLog(), what) }, waitTimeout, 2*time.Millisecond, what)
}

func (h *host) serverLog() string {
	content, err := os.ReadFile(h.server)
	if err != nil {
		return ""
	}
	return string(content)
}

// orphans returns the PIDs of the processes that the server orphaned.
func (h *host) orphans() []int {
	h.tb.Helper()
	var pids []int
	for line := range strings.Lines(h.serverLog()) {
		if word, number, _ := strings.Cut(strings.TrimSpace(line), " "); word == "orphan" {
			pid, err := strconv.Atoi(number)
			require.NoError(h.tb, err)
			pids = append(pids, pid)
			h.tb.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGKILL) })
		}
	}
	return pids
}

// awaitGone waits for the guard to exit and checks that no process or socket remains.
func (h *host) awaitGone(server int, orphans ...int) {
	h.tb.Helper()
	h.code()
	for _, pid := range append(orphans, server) {
		require.False(h.tb, alive(pid), "process %d", pid)
	}
	require.NoFileExists(h.tb, h.socket)
}

// requireEvents checks the events that an agent receives until the guard exits.
func requireEvents(tb testing.TB, client *guard.Client, want ...guard.EventKind) {
	tb.Helper()
	var got []guard.EventKind
	for {
		select {
		case event, open := <-client.Events():
			if !open {
				require.Equal(tb, want, got)
				return
			}
			got = append(got, event.Kind)
		case <-time.After(waitTimeout):
			require.FailNow(tb, "guard did not exit", "events so far: %v", got)
		}
	}
}

func TestDeadlinePasses(t *testing.T) {
	t.Parallel()
	h := startGuard(t, neverKill)
	client := h.dial()
	require.Equal(t, guard.StateIdle, client.Hello().Status.State)
	require.Equal(t, h.cmd.Process.Pid, client.Pid())
	pid := h.start(client, "", soon)
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	require.Equal(t, 2, h.code(), "exit code of the server")
	h.awaitGone(pid)
	require.Contains(t, h.serverLog(), "signal quit")
	_, err := client.Status(h.ctx())
	require.ErrorIs(t, err, guard.ErrLost)
	_, err = guard.Dial(h.ctx(), h.socket)
	require.ErrorIs(t, err, guard.ErrNoGuard)
}

// TestNothingOutlivesTheDeadline verifies that a server that ignores signals is killed together
// with its orphans. SIGKILL may arrive before the server has logged SIGQUIT, so TestDeadlinePasses
// checks the order of the signals.
func TestNothingOutlivesTheDeadline(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "ignore-signals, orphans", soon)
	orphans := h.orphans()
	require.Len(t, orphans, 3)
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	require.Equal(t, 128+int(syscall.SIGKILL), h.code())
	h.awaitGone(pid, orphans...)
}

func TestDeadlineIsExtended(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	at := guard.Now()
	for _, left := range []guard.Duration{later, never} {
		status, err := client.SetDeadline(h.ctx(), guard.Deadline{Left: left, At: &at})
		require.NoError(t, err)
		require.Equal(t, guard.StateRunning, status.State)
		require.True(t, status.Writable)
		require.LessOrEqual(t, status.Left, left)
	}
	passes := at.Add(time.Duration(later))
	require.Eventually(t, func() bool { return passes.Reached(guard.Now()) }, waitTimeout, time.Millisecond)
	require.True(t, alive(pid))
	status, err := client.Status(h.ctx())
	require.NoError(t, err)
	require.Greater(t, status.Left, never/2)
	require.NoError(t, client.Stop(h.ctx(), guard.StopFast))
	requireEvents(t, client, guard.EventExited, guard.EventGone)
	require.Equal(t, 0, h.code())
}

// TestStaleDeadline verifies that the delay of a request is subtracted from the time that the
// request grants.
func TestStaleDeadline(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	long := guard.Now().Add(-time.Minute)
	late := &guard.Deadline{Left: guard.Duration(time.Minute), At: &long}
	start := h.startRequest("", 0)
	start.Deadline = late
	_, err := client.Start(h.ctx(), start)
	require.ErrorIs(t, err, guard.ErrPassed, "an expired deadline starts no server")
	pid := h.start(client, "", never)
	_, err = client.SetDeadline(h.ctx(), *late)
	require.NoError(t, err)
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

func TestRevoked(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	status, err := client.SetDeadline(h.ctx(), guard.Deadline{})
	require.NoError(t, err)
	require.Equal(t, guard.StateStopping, status.State)
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: never})
	require.Error(t, err, "revocation is final")
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

// TestNotWritable verifies that a standby has no deadline, so revoking has no effect.
func TestNotWritable(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", 0)
	status, err := client.SetDeadline(h.ctx(), guard.Deadline{})
	require.NoError(t, err)
	require.False(t, status.Writable)
	require.Equal(t, guard.StateRunning, status.State)
	require.NoError(t, client.Close())
	client = h.dial()
	require.Equal(t, guard.Status{State: guard.StateRunning, Pid: pid}, client.Hello().Status)
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: soon})
	require.NoError(t, err, "declaring the server writable")
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

// TestAgentFails verifies that the server is stopped at the last deadline if the agent is killed or
// frozen.
func TestAgentFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*child){
		"killed": func(agent *child) { agent.kill() },
		"frozen": func(agent *child) { agent.freeze() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := startGuard(t)
			client := h.dial()
			pid := h.start(client, "orphans", never)
			orphans := h.orphans()
			require.NoError(t, client.Close())
			const interval = 100 * time.Millisecond
			agent := startProcess(t, "agent", roleOptions{Guard: setup{Socket: h.socket}, Left: time.Duration(later), Every: interval}, -1)
			for range int(time.Duration(later)/interval) + 5 { // longer than one deadline
				agent.await("moved")
			}
			require.True(t, alive(pid))
			fail(agent)
			h.awaitGone(pid, orphans...)
			log, err := os.ReadFile(h.log)
			require.NoError(t, err)
			require.Contains(t, string(log), "deadline expired")
			if name == "frozen" {
				agent.thaw()
				require.NotZero(t, agent.code(), "the agent gets an error")
			}
		})
	}
}

func TestAgentReconnects(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	require.NoError(t, client.Close())
	agent := startProcess(t, "agent", roleOptions{Guard: setup{Socket: h.socket}, Left: time.Hour, Every: time.Millisecond}, -1)
	for range 3 {
		agent.await("moved")
	}
	agent.kill()
	client = h.dial()
	found := client.Hello().Status
	require.Equal(t, pid, found.Pid)
	require.Equal(t, guard.StateRunning, found.State)
	require.True(t, found.Writable)
	require.Greater(t, found.Left, never/2)
	require.True(t, alive(pid))
	require.NotContains(t, h.serverLog(), "signal")
}

// TestGuardIsKilled verifies that the kernel stops the server when its guard dies.
func TestGuardIsKilled(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	h.kill()
	<-client.Done()
	require.Eventually(t, func() bool { return !alive(pid) }, waitTimeout, time.Millisecond)
	require.Contains(t, h.serverLog(), "signal quit")
	_, err := guard.Dial(h.ctx(), h.socket)
	require.ErrorIs(t, err, guard.ErrNoGuard)
	// A new guard can take over the socket.
	next := startProcess(t, "guard", roleOptions{Guard: setup{Socket: h.socket}}, -1)
	next.await("ready")
}

// TestFrozenHost verifies that, after the guard and the agent were frozen past the deadline, a
// request to extend it is rejected.
func TestFrozenHost(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	_, err := client.SetDeadline(h.ctx(), guard.Deadline{Left: later})
	require.NoError(t, err)
	passes := guard.Now().Add(time.Duration(later))
	h.freeze()
	require.Eventually(t, func() bool { return passes.Reached(guard.Now()) }, waitTimeout, time.Millisecond)
	require.True(t, alive(pid), "only a watchdog can stop the server while the guard is frozen")
	moved := make(chan error, 1)
	go func() {
		_, err := client.SetDeadline(context.Background(), guard.Deadline{Left: never})
		moved <- err
	}()
	h.thaw()
	require.Error(t, <-moved)
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

func TestOneAgentAtATime(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	for range 3 {
		_, err := guard.Dial(h.ctx(), h.socket)
		require.ErrorIs(t, err, guard.ErrBusy)
	}
	status, err := client.Status(h.ctx())
	require.NoError(t, err, "the first agent is still served")
	require.Equal(t, pid, status.Pid)
	_, err = client.Start(h.ctx(), h.startRequest("", 0))
	require.ErrorIs(t, err, guard.ErrState, "the guard already has a server")
	require.NoError(t, client.Close())
	h.dial()
}

func TestWrongUser(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		testbed.Skipf(t, "switching users requires root")
	}
	const nobody = 65534
	h := startGuard(t)
	client := h.dial()
	h.start(client, "", never)
	stranger := func() string {
		p := startProcess(t, "stranger", roleOptions{Guard: setup{Socket: h.socket}}, nobody)
		require.True(t, p.lines.Scan())
		require.NotZero(t, p.code())
		return p.lines.Text()
	}
	require.Contains(t, stranger(), "permission denied", "rejected by the directory mode")
	require.NoError(t, os.Chmod(h.dir+"/guard", 0o755))
	require.Contains(t, stranger(), "permission denied", "rejected by the socket mode")
	require.NoError(t, os.Chmod(h.socket, 0o666))
	require.Contains(t, stranger(), "this guard accepts only user 0", "rejected by the peer credential check")
	_, err := client.Status(h.ctx())
	require.NoError(t, err)
}

// TestWrongGuard verifies that an agent rejects a socket opened by another user.
func TestWrongGuard(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		testbed.Skipf(t, "switching users requires root")
	}
	const nobody = 65534
	dir, err := os.MkdirTemp("", "guard") //nolint:usetesting // other users need access
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	require.NoError(t, os.Mkdir(dir+"/guard", 0o700))
	require.NoError(t, os.Chown(dir+"/guard", nobody, nobody))
	socket := dir + "/guard/socket"
	impostor := startProcess(t, "guard", roleOptions{Guard: setup{Socket: socket, IdleTimeout: waitTimeout}}, nobody)
	impostor.await("ready")
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	_, err = guard.Dial(ctx, socket)
	require.ErrorIs(t, err, guard.ErrDenied)
}

func TestInvalidRequests(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	require.NoError(t, client.Close())
	for name, garbage := range map[string]string{
		"not JSON":      "GET / HTTP/1.1\r\n\r\n",
		"binary":        "\x00\xff\x16\x03\x01\n",
		"empty request": "{}\n",
		"unknown field": `{"id":1,"deadline":{"left":"1ns","soft":true}}` + "\n",
		"line too long": strings.Repeat("x", 1<<20+1),
		"deeply nested": strings.Repeat("[", 1<<16) + "\n",
	} {
		conn := h.raw()
		_, _ = conn.Write([]byte(garbage)) // the guard may close the connection before the write completes
		answer := bufio.NewScanner(conn)
		require.True(t, answer.Scan(), name)
		require.Contains(t, answer.Text(), `"code":"request"`, name)
		require.False(t, answer.Scan(), name)
		require.NoError(t, conn.Close())
	}
	conn := h.raw()
	_, err := conn.Write([]byte(`{"id":1,"deadline":{"left":"1ns"}`))
	require.NoError(t, err)
	require.NoError(t, conn.Close(), "a partial request is ignored")
	found := h.dial().Hello().Status
	require.Equal(t, pid, found.Pid)
	require.Equal(t, guard.StateRunning, found.State)
	require.Greater(t, found.Left, never/2)
}

// raw opens a connection that bypasses Client.
func (h *host) raw() net.Conn {
	h.tb.Helper()
	var conn net.Conn
	require.Eventually(h.tb, func() bool {
		var err error
		conn, err = net.Dial("unix", h.socket)
		require.NoError(h.tb, err)
		require.NoError(h.tb, conn.SetDeadline(time.Now().Add(waitTimeout)))
		hello := make([]byte, 8)
		_, err = conn.Read(hello)
		require.NoError(h.tb, err)
		if string(hello) == `{"hello"` {
			for hello[0] != '\n' {
				_, err = conn.Read(hello[:1])
				require.NoError(h.tb, err)
			}
			return true
		}
		require.NoError(h.tb, conn.Close()) // the guard has not noticed the previous disconnect yet
		return false
	}, waitTimeout, time.Millisecond)
	return conn
}

// TestAgentThatDoesNotRead verifies that an agent that does not read is disconnected and does not
// block the guard.
func TestAgentThatDoesNotRead(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "", never)
	require.NoError(t, client.Close())
	conn := h.raw()
	defer conn.Close() //nolint:errcheck // already closed by the guard
	for {
		if _, err := conn.Write([]byte(`{"id":1,"status":{}}` + "\n")); err != nil {
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
			break
		}
	}
	_, err := h.dial().SetDeadline(h.ctx(), guard.Deadline{Left: soon})
	require.NoError(t, err)
	h.awaitGone(pid)
}

func TestServerExits(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "orphans", never)
	orphans := h.orphans()
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	requireEvents(t, client, guard.EventExited, guard.EventGone)
	h.awaitGone(pid, orphans...)
}

func TestStopIsEscalated(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "ignore-signals", never)
	require.NoError(t, client.Stop(h.ctx(), guard.StopFast))
	h.awaitServer("signal interrupt")
	status, err := client.Status(h.ctx())
	require.NoError(t, err)
	require.Equal(t, guard.StateStopping, status.State, "a fast shutdown has no time limit")
	require.NoError(t, client.Stop(h.ctx(), guard.StopImmediate))
	requireEvents(t, client, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

// TestDeadlineDuringShutdown verifies that the deadline also applies while the server is shutting
// down.
func TestDeadlineDuringShutdown(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	pid := h.start(client, "ignore-signals", later)
	require.NoError(t, client.Stop(h.ctx(), guard.StopFast))
	requireEvents(t, client, guard.EventPassed, guard.EventExited, guard.EventGone)
	h.awaitGone(pid)
}

func TestGuardIsSignalled(t *testing.T) {
	t.Parallel()
	for s, want := range map[syscall.Signal]int{syscall.SIGTERM: 0, syscall.SIGINT: 0, syscall.SIGQUIT: 2} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			h := startGuard(t, neverKill)
			pid := h.start(h.dial(), "", 0)
			h.signal(syscall.SIGHUP)
			h.awaitServer("signal hangup")
			h.signal(s)
			require.Equal(t, want, h.code())
			h.awaitGone(pid)
		})
	}
}

func TestZombiesAreReaped(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	pid := h.start(h.dial(), "zombies", 0)
	require.Eventually(t, func() bool {
		children := childrenOf(t, h.cmd.Process.Pid)
		return len(children) == 1 && children[0] == pid
	}, waitTimeout, 5*time.Millisecond, "only the server remains; all zombies are reaped")
}

// childrenOf returns the children of a process, including zombies.
func childrenOf(tb testing.TB, parent int) []int {
	tb.Helper()
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	require.NoError(tb, err)
	var pids []int
	for _, path := range stats {
		stat, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		var pid int
		_, err = fmt.Sscan(string(stat), &pid)
		require.NoError(tb, err)
		if string(bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[1]) == strconv.Itoa(parent) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func TestIdleGuardExits(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	_, err := client.SetDeadline(h.ctx(), guard.Deadline{Left: never})
	require.ErrorIs(t, err, guard.ErrState)
	require.ErrorIs(t, client.Stop(h.ctx(), guard.StopFast), guard.ErrState)
	require.NoError(t, client.Close())
	require.Zero(t, h.code(), "exits when its agent disconnects")
	h = startGuard(t, func(cfg *setup) { cfg.IdleTimeout = time.Millisecond })
	require.Zero(t, h.code(), "exits when no agent connects")
	h = startGuard(t)
	h.signal(syscall.SIGTERM)
	require.Zero(t, h.code())
}

func TestServerCannotBeStarted(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	client := h.dial()
	for want, edit := range map[string]func(*guard.Start){
		"no such file":   func(s *guard.Start) { s.Argv[0] = "/nowhere/postgres" },
		"server log":     func(s *guard.Start) { s.Log = "/nowhere/log" },
		"symbolic links": func(s *guard.Start) { s.Log = h.dir + "/link" },
	} {
		require.NoError(t, os.RemoveAll(h.dir+"/link"))
		require.NoError(t, os.Symlink(h.server, h.dir+"/link"))
		start := h.startRequest("", never)
		edit(&start)
		_, err := client.Start(h.ctx(), start)
		require.ErrorIs(t, err, guard.ErrStart)
		require.ErrorContains(t, err, want)
	}
	status, err := client.Status(h.ctx())
	require.NoError(t, err)
	require.Equal(t, guard.Status{State: guard.StateIdle}, status)
	h.start(client, "", 0)
}

func TestCredentialAndLog(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		testbed.Skipf(t, "starting a server as another user requires root")
	}
	const nobody = 65534
	h := startGuard(t)
	require.NoError(t, os.WriteFile(h.server, []byte("existing content\n"), 0o600))
	start := h.startRequest("", never)
	start.Credential = &guard.Credential{UID: nobody, GID: nobody}
	pid, err := h.dial().Start(h.ctx(), start)
	require.NoError(t, err)
	h.awaitServer("ready")
	require.True(t, strings.HasPrefix(h.serverLog(), "existing content\n"))
	log, err := os.Stat(h.server)
	require.NoError(t, err)
	process, err := os.Stat(filepath.Join("/proc", strconv.Itoa(pid)))
	require.NoError(t, err)
	for _, info := range []os.FileInfo{log, process} {
		stat, ok := info.Sys().(*syscall.Stat_t)
		require.True(t, ok)
		require.EqualValues(t, nobody, stat.Uid, info.Name())
	}
	h.kill() // the server gets the parent-death signal although it runs as another user
	h.awaitServer("signal quit")
	require.Eventually(t, func() bool { return !alive(pid) }, waitTimeout, time.Millisecond)
}

func TestSocketChecks(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	require.Contains(t, startupError(t, setup{Socket: h.socket}), "another guard is using this socket")
	require.Contains(t, startupError(t, setup{Socket: "socket"}), "absolute path")
	require.Contains(t, startupError(t, setup{Socket: h.dir + "/socket"}), "chmod it to 0700")
	require.Contains(t, startupError(t, setup{}), "either a server to start or a socket")
	if os.Geteuid() == 0 {
		require.NoError(t, os.Mkdir(h.dir+"/other", 0o700))
		require.NoError(t, os.Chown(h.dir+"/other", 1, 1))
		require.Contains(t, startupError(t, setup{Socket: h.dir + "/other/socket"}), "is owned by user 1")
	}
	info, err := os.Stat(h.socket)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}

// startupError returns the error printed by a guard that fails to start.
func startupError(t *testing.T, cfg setup) string {
	t.Helper()
	p := startProcess(t, "guard", roleOptions{Guard: cfg}, -1)
	require.True(t, p.lines.Scan())
	require.NotZero(t, p.code())
	return p.lines.Text()
}

// TestRunWithoutAnAgent verifies that the guard starts a configured server without an agent.
func TestRunWithoutAnAgent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	h := &host{child: &child{tb: t}, dir: dir, server: filepath.Join(dir, "server.log")}
	start := h.startRequest("orphans", never)
	h.child = startProcess(t, "guard", roleOptions{Guard: setup{Start: &start, KillAfter: 100 * time.Millisecond}}, -1)
	h.await("ready")
	h.awaitServer("ready")
	orphans := h.orphans()
	require.Len(t, orphans, 3)
	h.signal(syscall.SIGTERM)
	require.Zero(t, h.code())
	for _, pid := range orphans {
		require.False(t, alive(pid))
	}
}

// TestWatchdog verifies that the watchdog is fed while the server is writable, and disarmed once
// all server processes have exited. A file stands in for the device.
func TestWatchdog(t *testing.T) {
	t.Parallel()
	device := filepath.Join(t.TempDir(), "watchdog")
	require.NoError(t, os.WriteFile(device, nil, 0o600))
	fed := func() string {
		text, err := os.ReadFile(device)
		require.NoError(t, err)
		return string(text)
	}
	h := startGuard(t, func(cfg *setup) { cfg.Watchdog = guard.WatchdogConfig{Device: device, Timeout: time.Second} })
	client := h.dial()
	pid := h.start(client, "ignore-signals, orphans", 0)
	orphans := h.orphans()
	at := guard.Now()
	_, err := client.SetDeadline(h.ctx(), guard.Deadline{Left: 1, At: &at})
	require.ErrorIs(t, err, guard.ErrPassed)
	require.Empty(t, fed(), "a standby needs no watchdog")
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: never})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(fed()) > 3 }, waitTimeout, time.Millisecond)
	require.Empty(t, strings.Trim(fed(), "."))
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: soon})
	require.NoError(t, err)
	h.awaitGone(pid, orphans...)
	require.Equal(t, "V", strings.Trim(fed(), "."))
	require.True(t, strings.HasSuffix(fed(), "V"))
}

func TestWatchdogThatCannotBeArmed(t *testing.T) {
	t.Parallel()
	h := startGuard(t, func(cfg *setup) {
		cfg.Watchdog = guard.WatchdogConfig{Device: "/nowhere/watchdog", Timeout: 3 * time.Second}
	})
	client := h.dial()
	_, err := client.Start(h.ctx(), h.startRequest("", never))
	require.ErrorIs(t, err, guard.ErrWatchdog, "a writable server is not started without the watchdog")
	pid := h.start(client, "", 0)
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: guard.Duration(2 * time.Second)})
	require.ErrorContains(t, err, "shorter timeout")
	_, err = client.SetDeadline(h.ctx(), guard.Deadline{Left: never})
	require.ErrorIs(t, err, guard.ErrWatchdog)
	found, err := client.Status(h.ctx())
	require.NoError(t, err)
	require.Equal(t, guard.Status{State: guard.StateRunning, Pid: pid}, found)
}

// TestBlockedLog verifies that a guard whose log is blocked still stops its server.
func TestBlockedLog(t *testing.T) {
	t.Parallel()
	// This server needs no time to install a signal handler, so the deadline may pass at any time.
	start := guard.Start{Argv: []string{"/bin/sleep", "1000"}, Deadline: &guard.Deadline{Left: soon}}
	cfg := setup{Start: &start}
	neverKill(&cfg)
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	defer reader.Close() //nolint:errcheck // read only
	defer writer.Close() //nolint:errcheck // the pipe is full
	require.NoError(t, writer.SetWriteDeadline(time.Now().Add(100*time.Millisecond)))
	_, err = writer.Write(make([]byte, 1<<20))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "the pipe is full")
	guarded := exec.Command(executable(t))
	guarded.Env = append(os.Environ(), noSleep, roleVariable+"=guard", optionsVariable+"="+text(t, roleOptions{Guard: cfg}))
	guarded.Dir, guarded.Stderr = t.TempDir(), writer // SIGQUIT may leave a core file
	require.NoError(t, guarded.Start())
	t.Cleanup(func() { _ = guarded.Process.Kill() })
	ended := make(chan error, 1)
	go func() { ended <- guarded.Wait() }()
	select {
	case <-ended: //nolint:errcheck // the exit code is checked below
		require.Equal(t, 128+int(syscall.SIGQUIT), guarded.ProcessState.ExitCode())
	case <-time.After(waitTimeout):
		require.Fail(t, "guard is blocked on its log")
	}
}
