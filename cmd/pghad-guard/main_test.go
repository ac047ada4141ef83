package main

import (
	"bufio"
	"bytes"
	"context"
	"debug/elf"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/guard"
)

// waitTimeout bounds every wait in these tests. It expires only on failure.
const waitTimeout = 60 * time.Second

// maxMemory is the maximum resident memory of a guard, in kB.
const maxMemory = 7 << 10

// The documented exit codes.
const (
	exitRefused = 1
	exitUsage   = 2
	exitFailed  = 3
)

var built string // directory created by build

var build = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "pghad-guard")
	if err != nil {
		return "", err
	}
	built = dir
	cmd := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", dir, ".")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", errors.Join(err, errors.New(string(output)))
	}
	return filepath.Join(dir, "pghad-guard"), nil
})

func TestMain(m *testing.M) {
	code := m.Run()
	if built != "" {
		_ = os.RemoveAll(built) // a temporary directory
	}
	os.Exit(code)
}

// guardBinary returns the path of the guard, built as for a release.
func guardBinary(tb testing.TB) string {
	tb.Helper()
	if runtime.GOOS != "linux" {
		tb.Skip("NOT TESTED: the guard requires Linux")
	}
	path, err := build()
	require.NoError(tb, err)
	return path
}

func socketPath(tb testing.TB) string {
	tb.Helper()
	dir, err := os.MkdirTemp("", "guard") //nolint:usetesting // the socket path must be short
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, os.RemoveAll(dir)) })
	return filepath.Join(dir, "guard", "socket")
}

// command runs pghad-guard and waits for it to exit.
func command(tb testing.TB, args ...string) (code int, stdout, stderr string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, guardBinary(tb), args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		require.NoError(tb, err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// background runs pghad-guard until the test ends. It returns once the guard has printed a line
// that contains the text in the until argument.
func background(tb testing.TB, until string, args ...string) *exec.Cmd {
	tb.Helper()
	cmd := exec.Command(guardBinary(tb), args...)
	out, writer, err := os.Pipe()
	require.NoError(tb, err)
	cmd.Stdout, cmd.Stderr = writer, writer
	require.NoError(tb, cmd.Start())
	require.NoError(tb, writer.Close())
	lines := bufio.NewScanner(out)
	printed := ""
	for !strings.Contains(printed, until) && lines.Scan() {
		printed = lines.Text()
	}
	require.Contains(tb, printed, until)
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		_, _ = io.Copy(io.Discard, out) // keep the guard from blocking on its output
	}()
	tb.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()
		<-drained
		require.NoError(tb, out.Close())
	})
	return cmd
}

func TestBinaryIsStatic(t *testing.T) {
	t.Parallel()
	file, err := elf.Open(guardBinary(t))
	require.NoError(t, err)
	defer file.Close() //nolint:errcheck // read only
	libraries, err := file.ImportedLibraries()
	require.NoError(t, err)
	require.Empty(t, libraries)
	for _, part := range file.Progs {
		require.NotEqual(t, elf.PT_INTERP, part.Type)
	}
}

func TestRunHasTheExitCodeOfItsServer(t *testing.T) {
	t.Parallel()
	for want, script := range map[int]string{0: "exit 0", 7: "exit 7", 137: "kill -9 $$"} {
		code, _, stderr := command(t, "run", "--kill-after", "100ms", "--", "/bin/sh", "-c", script)
		require.Equal(t, want, code, stderr)
	}
	code, _, stderr := command(t, "run", "--deadline", "100ms", "--kill-after", "1h", "--", "/bin/sleep", "1000")
	require.Equal(t, 131, code, "SIGQUIT")
	require.Contains(t, stderr, "deadline expired")
	code, _, stderr = command(t, "run", "--", "/nowhere/postgres")
	require.Equal(t, exitRefused, code)
	require.Contains(t, stderr, "/nowhere/postgres")
}

func TestControlCommands(t *testing.T) {
	t.Parallel()
	socket := socketPath(t)
	log := filepath.Join(t.TempDir(), "log")
	running := background(t, "started PostgreSQL", "run", "--socket", socket, "--log", log, "--kill-after", "100ms", "--", "/bin/sh", "-c", "trap 'echo asked; exit 5' INT; echo ready; while :; do sleep 0.02; done")
	require.Eventually(t, func() bool {
		printed, err := os.ReadFile(log)
		return err == nil && len(printed) > 0
	}, waitTimeout, time.Millisecond, "the server is up")
	code, stdout, stderr := command(t, "status", "--socket", socket)
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "running, guard "+strconv.Itoa(running.Process.Pid)+", server ")
	require.NotContains(t, stdout, "writable")
	code, stdout, stderr = command(t, "deadline", "--socket", socket, "90m")
	require.Zero(t, code, stderr)
	require.Regexp(t, `writable for 1h(29m|30m0s)`, stdout)
	code, _, stderr = command(t, "stop", "--socket", socket)
	require.Zero(t, code, stderr)
	_ = running.Wait()
	require.Equal(t, 5, running.ProcessState.ExitCode())
	printed, err := os.ReadFile(log)
	require.NoError(t, err)
	require.Equal(t, "ready\nasked\n", string(printed))
	for _, args := range [][]string{{"status"}, {"deadline", "1s"}, {"stop"}} {
		args = append(args[:1], append([]string{"--socket", socket}, args[1:]...)...)
		code, _, stderr = command(t, args...)
		require.Equal(t, exitFailed, code, args)
		require.Contains(t, stderr, "no guard is listening")
	}
}

// TestZeroDeadline verifies that a deadline of zero stops the server, even if it was never declared
// writable, and that an expired deadline starts no server.
func TestZeroDeadline(t *testing.T) {
	t.Parallel()
	socket := socketPath(t)
	running := background(t, "started PostgreSQL", "run", "--socket", socket, "--kill-after", "1h", "--", "/bin/sleep", "1000")
	code, _, stderr := command(t, "deadline", "--socket", socket, "0")
	require.Zero(t, code, stderr)
	_ = running.Wait()
	require.Equal(t, 131, running.ProcessState.ExitCode(), "SIGQUIT")
	code, _, stderr = command(t, "run", "--deadline", "-5s", "--", "/bin/sleep", "1000")
	require.Equal(t, exitRefused, code)
	require.Contains(t, stderr, "the deadline passed")
}

func TestRejectedRequest(t *testing.T) {
	t.Parallel()
	socket := socketPath(t)
	background(t, "ready", "serve", "--socket", socket)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client, err := guard.Dial(ctx, socket)
	require.NoError(t, err)
	code, _, stderr := command(t, "status", "--socket", socket)
	require.Equal(t, exitRefused, code)
	require.Contains(t, stderr, "another agent")
	require.NoError(t, client.Close())
}

func TestCommandLine(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{},
		{"watch"},
		{"run"},
		{"run", "--deadline", "soon", "--", "x"},
		{"serve"},
		{"serve", "--socket", "/x/y", "postgres"},
		{"deadline"},
		{"deadline", "--socket", "x", "10"},
		{"stop", "smart"},
		{"status", "now"},
		{"status", "--sockets"},
	} {
		code, _, stderr := command(t, args...)
		require.Equal(t, exitUsage, code, args)
		require.NotEmpty(t, stderr, args)
	}
	code, stdout, _ := command(t, "help")
	require.Zero(t, code)
	require.Contains(t, stdout, "pghad-guard run")
	code, _, stderr := command(t, "run", "-h")
	require.Zero(t, code)
	require.Contains(t, stderr, "-watchdog")
	code, _, stderr = command(t, "run", "--watchdog-timeout", "1500ms", "--", "/bin/true")
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "whole seconds")
}

// runningGuard is a guard whose deadline the test extends.
type runningGuard struct {
	tb     testing.TB
	ctx    context.Context
	client *guard.Client
	pid    int
}

func startGuard(tb testing.TB) *runningGuard {
	tb.Helper()
	socket := socketPath(tb)
	cmd := background(tb, "ready", "serve", "--socket", socket)
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	tb.Cleanup(cancel)
	client, err := guard.Dial(ctx, socket)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = client.Close() })
	_, err = client.Start(ctx, guard.Start{Argv: []string{"/bin/sleep", "1000"}, Env: os.Environ(), Deadline: &guard.Deadline{Left: guard.Duration(waitTimeout)}})
	require.NoError(tb, err)
	return &runningGuard{tb: tb, ctx: ctx, client: client, pid: cmd.Process.Pid}
}

func (h *runningGuard) extend() {
	at := guard.Now()
	_, err := h.client.SetDeadline(h.ctx, guard.Deadline{Left: guard.Duration(waitTimeout), At: &at})
	require.NoError(h.tb, err)
}

// memory returns VmRSS in kB.
func (h *runningGuard) memory() int {
	h.tb.Helper()
	status, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(h.pid), "status"))
	require.NoError(h.tb, err)
	for line := range strings.Lines(string(status)) {
		if value, is := strings.CutPrefix(line, "VmRSS:"); is {
			kilobytes, err := strconv.Atoi(strings.Fields(value)[0])
			require.NoError(h.tb, err)
			return kilobytes
		}
	}
	require.Fail(h.tb, "VmRSS not found in the process status")
	return 0
}

func TestMemory(t *testing.T) {
	t.Parallel()
	h := startGuard(t)
	for range 2000 { // more than half an hour of renewals
		h.extend()
	}
	require.Less(t, h.memory(), maxMemory)
	require.NoError(t, h.client.Stop(h.ctx, guard.StopImmediate))
	<-h.client.Done()
}

// BenchmarkDeadline measures the cost of extending a deadline, and the guard's memory usage
// afterwards.
func BenchmarkDeadline(b *testing.B) {
	h := startGuard(b)
	for b.Loop() {
		h.extend()
	}
	b.ReportMetric(float64(h.memory()), "VmRSS-kB")
	require.NoError(b, h.client.Stop(h.ctx, guard.StopImmediate))
	<-h.client.Done()
}
