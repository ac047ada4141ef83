package pgctl_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// shortDeadline is the deadline that the test agents set. It is long enough that an agent on a busy
// host can extend it in time, and short enough that a test can wait for it to pass.
const shortDeadline = 3 * time.Second

// builtGuard is the directory that buildGuard created, if any.
var builtGuard atomic.Pointer[string]

// buildGuard builds pghad-guard once, with the release settings.
var buildGuard = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "pgctl-guard")
	if err != nil {
		return "", err
	}
	builtGuard.Store(&dir)
	program := filepath.Join(dir, "pghad-guard")
	cmd := exec.Command("go", "build", "-o", program, "../../cmd/pghad-guard")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, output)
	}
	return program, nil
})

// removeGuard removes the binary that buildGuard built.
func removeGuard() {
	if dir := builtGuard.Load(); dir != nil {
		_ = os.RemoveAll(*dir) // best-effort cleanup
	}
}

// needGuard returns the path of pghad-guard.
func needGuard(tb testing.TB) string {
	tb.Helper()
	if runtime.GOOS != "linux" {
		testbed.Skipf(tb, "the guard requires Linux")
	}
	program, err := buildGuard()
	require.NoError(tb, err)
	return program
}

// underGuard runs a node's server under a guard, and checks at the end of the test that the guard
// has exited.
func underGuard(tb testing.TB) func(*pgctl.Config) {
	tb.Helper()
	program := needGuard(tb)
	return func(cfg *pgctl.Config) {
		cfg.NoGuard = false
		cfg.Guard = &pgctl.Guard{Program: program}
		socket := filepath.Join(cfg.StateDir, "guard", "socket")
		tb.Cleanup(func() { // runs after the server is stopped and before its directory is removed
			require.Eventually(tb, func() bool {
				_, err := guard.Dial(context.Background(), socket)
				return errors.Is(err, guard.ErrNoGuard)
			}, testTimeout, 5*time.Millisecond, "the guard must exit with its server")
			if tb.Failed() {
				log, _ := os.ReadFile(filepath.Join(cfg.StateDir, "guard.log"))
				tb.Logf("guard log:\n%s", log)
			}
		})
	}
}

// newGuardedPrimary returns a running primary under a guard, with a distant deadline.
func newGuardedPrimary(tb testing.TB, name string) *node {
	tb.Helper()
	n := newNode(tb, name, underGuard(tb), func(cfg *pgctl.Config) { cfg.Timeouts().Connect = 2 * time.Second }) // some tests freeze the server
	n.initialize()
	require.NoError(tb, n.SetDeadline(n.ctx(), fixedDuration(time.Hour)))
	require.NoError(tb, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	return n
}

// fixedDuration returns a function for SetDeadline that always returns d.
func fixedDuration(d time.Duration) func() time.Duration { return func() time.Duration { return d } }

// guardOf returns the PID of the server's guard.
func (n *node) guardOf() int {
	n.tb.Helper()
	return n.parentOf(n.status().Postgres)
}

func (n *node) parentOf(pid int) int {
	n.tb.Helper()
	require.NotZero(n.tb, pid)
	out, err := exec.Command("ps", "-o", "ppid=", "-p", strconv.Itoa(pid)).Output()
	require.NoError(n.tb, err)
	return atoi(n.tb, string(out))
}

// awaitDead waits until the controller reports that all server processes have exited.
func (n *node) awaitDead() {
	n.tb.Helper()
	n.await("all server processes exit", func() bool { return n.status().Health == pg.HealthDead })
}

// leadWithShortDeadline is the agent task that starts a primary and keeps extending a short
// deadline.
func leadWithShortDeadline(ctx context.Context, c *pgctl.Controller, o agentJob) error {
	if err := leadGuarded(ctx, c, o); err != nil {
		return err
	}
	for pause := time.NewTicker(shortDeadline / 30); ; <-pause.C {
		if err := c.SetDeadline(ctx, fixedDuration(shortDeadline)); err != nil {
			return err
		}
		report("moved")
	}
}

// leadGuarded is the agent task that starts a primary with a distant deadline.
func leadGuarded(ctx context.Context, c *pgctl.Controller, _ agentJob) error {
	if err := c.SetDeadline(ctx, fixedDuration(time.Hour)); err != nil {
		return err
	}
	return c.StartPrimary(ctx, warrant{}, pg.SyncSetting{})
}

// TestProgramIsItsOwnGuard verifies that the test binary guards the server if pghad-guard is not
// installed.
func TestProgramIsItsOwnGuard(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if runtime.GOOS != "linux" || process.FindGuard() != "" {
		testbed.Skipf(t, "requires Linux without an installed pghad-guard")
	}
	a := newNode(t, "a", func(cfg *pgctl.Config) { cfg.NoGuard = false })
	a.initialize()
	require.NoError(t, leadGuarded(a.ctx(), a.Controller, agentJob{}))
	guardPID := a.guardOf()
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", guardPID))
	require.NoError(t, err)
	require.Equal(t, "pghad-guard\n", string(name))

	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(shortDeadline)))
	a.awaitDead()
	a.await("the guard exits", func() bool { return !alive(guardPID) })
}

func TestGuardedPrimary(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a", underGuard(t), longKillAfter)
	a.initialize()
	for _, left := range []time.Duration{0, -time.Second, 1} {
		require.ErrorIs(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrNoWarrant)
		require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(left)))
	}
	require.ErrorIs(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrNoWarrant)
	require.Equal(t, pg.HealthDead, a.status().Health)

	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, anyOf(1, "b")))
	status := a.status()
	require.Equal(t, pg.RolePrimary, status.Role)
	require.Equal(t, pg.HealthAlive, status.Health)
	require.Equal(t, pg.ProcessRunning, status.Process)
	guardPID := a.guardOf()
	require.NotEqual(t, os.Getpid(), guardPID)
	require.Equal(t, os.Getpid(), a.parentOf(guardPID))
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(2*time.Hour)))
	require.NoError(t, a.OpenGate(a.ctx()))

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, pg.ProcessStopped, a.status().Process)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean)
	a.await("the guard exits", func() bool { return !alive(guardPID) })

	// A standby needs no deadline and is not affected when the deadline is revoked.
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(0)))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	pid := a.status().Postgres
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(0)))
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(1)))
	require.Equal(t, pid, a.status().Postgres)
	require.Equal(t, pg.HealthAlive, a.status().Health)

	// A crash is detected without polling, as it is for a child process.
	seen := a.status().Generation
	a.kill9()
	_, err = a.WaitChange(a.ctx(), seen)
	require.NoError(t, err)
	require.Equal(t, pg.ProcessCrashed, a.status().Process)
	require.Equal(t, pg.HealthDead, a.status().Health)
}

// TestShortenDeadline verifies that ShortenDeadline can move a deadline to an earlier time but
// never extends it.
func TestShortenDeadline(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, known := range map[string]time.Duration{"later": time.Hour, "sooner": 2 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newNode(t, "a", underGuard(t))
			a.initialize()
			require.NoError(t, a.ShortenDeadline(a.ctx(), fixedDuration(time.Hour)), "ShortenDeadline must succeed on a stopped server")
			require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)))
			require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
			seen := a.status().Generation
			require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(known)))
			require.NoError(t, a.ShortenDeadline(a.ctx(), fixedDuration(2*time.Hour)))
			if known > time.Minute {
				require.Equal(t, pg.HealthAlive, a.status().Health)
				require.NoError(t, a.ShortenDeadline(a.ctx(), fixedDuration(time.Second)))
			}
			_, err := a.WaitChange(a.ctx(), seen)
			require.NoError(t, err)
			require.Equal(t, pg.HealthDead, a.status().Health, "the guard must have stopped the server")
		})
	}
}

// TestExitingGuard covers a guard whose controller was killed before it asked the guard to start a
// server. That guard drops connections while it exits, and the next controller must wait for the
// exit.
func TestExitingGuard(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	socket := filepath.Join(a.cfg.StateDir, "guard", "socket")
	require.NoError(t, os.MkdirAll(filepath.Dir(socket), 0o700))
	listener, err := net.Listen("unix", socket)
	require.NoError(t, err)
	var hung sync.WaitGroup
	hung.Go(func() {
		for range 3 {
			if conn, err := listener.Accept(); err == nil {
				_ = conn.Close()
			}
		}
		_ = listener.Close() // removes the socket
	})
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	hung.Wait()
	require.NotEqual(t, os.Getpid(), a.guardOf())
}

// alive reports whether a process exists and is not a zombie.
func alive(pid int) bool {
	out, err := exec.Command("ps", "-o", "stat=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && len(out) > 0 && out[0] != 'Z'
}

func TestGuardedPromotion(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a, underGuard(t))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNoWarrant)
	require.NoError(t, b.SetDeadline(b.ctx(), fixedDuration(1)))
	_, err = b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNoWarrant)
	_, err = b.Position(b.ctx())
	require.NoError(t, err, "an expired deadline must not affect a fenced standby")

	require.NoError(t, b.SetDeadline(b.ctx(), fixedDuration(time.Hour)))
	promotion, err := b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(3), promotion.Timeline)
	_, err = b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err, "again")
	seen := b.status().Generation
	require.NoError(t, b.SetDeadline(b.ctx(), fixedDuration(0)), "revoked")
	_, err = b.WaitChange(b.ctx(), seen)
	require.NoError(t, err)
	b.awaitDead()
	require.Equal(t, pg.ProcessCrashed, b.status().Process)
	require.NoError(t, b.SetDeadline(b.ctx(), fixedDuration(0)), "revoking the deadline of a stopped server must succeed")
}

// TestGuardStopsPrimaryOfFailedAgent verifies that the guard stops a primary when the deadline
// passes after its agent was killed or frozen.
func TestGuardStopsPrimaryOfFailedAgent(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*agent){
		"killed": (*agent).kill,
		"frozen": (*agent).freeze,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newNode(t, "a", underGuard(t))
			a.initialize()
			first := a.startAgent(agentJob{Work: "hold"})
			for range 35 { // longer than one deadline
				first.await("moved")
			}
			client, err := a.connect("postgres")
			require.NoError(t, err)
			pid := int(client.PID())
			defer client.Close(a.ctx()) //nolint:errcheck // the server closes the connection
			fail(first)
			a.await("the server terminates the session", func() bool {
				_, err := client.Exec(a.ctx(), "SELECT 1").ReadAll()
				return err != nil
			})
			a.await("all server processes exit", func() bool { return !alive(pid) && !a.serverRuns() })
			if name == "frozen" {
				first.thaw()
			}
			first.kill()
			a.open()
			require.Equal(t, pg.HealthDead, a.status().Health)
			require.Equal(t, pg.ProcessCrashed, a.status().Process)
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
		})
	}
}

// serverRuns reports whether the process table contains a postmaster for the data directory.
func (n *node) serverRuns() bool {
	out, err := exec.Command("pgrep", "-f", "postgres.* -D "+n.cfg.DataDir).Output()
	return err == nil && len(out) > 0
}

func (a *agent) freeze() {
	a.tb.Helper()
	require.NoError(a.tb, a.cmd.Process.Signal(syscall.SIGSTOP))
}

func (a *agent) thaw() {
	a.tb.Helper()
	require.NoError(a.tb, a.cmd.Process.Signal(syscall.SIGCONT))
}

// TestGuardedServerOutlivesItsAgents verifies that the server and its guard survive agent restarts.
func TestGuardedServerOutlivesItsAgents(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	first := a.startAgent(agentJob{Work: "lead-held"})
	first.await("done")
	first.kill()
	a.open()
	status := a.status()
	require.Equal(t, pg.RolePrimary, status.Role)
	guardPID := a.guardOf()
	for range 3 {
		require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)))
		require.NoError(t, a.SelfCheck(a.ctx()))
		require.NoError(t, a.Close())
		require.ErrorContains(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)), "closed")
		a.open()
		require.Equal(t, status.Postgres, a.status().Postgres)
		require.Equal(t, guardPID, a.guardOf())
	}
	// The guard that the first agent started enforces a deadline from a later agent.
	seen := a.status().Generation
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Millisecond)))
	_, err := a.WaitChange(a.ctx(), seen)
	require.NoError(t, err)
	a.awaitDead()
	require.False(t, a.serverRuns())
}

// TestGuardDies verifies that the server is stopped when its guard dies, even if the postmaster
// cannot act on the kernel's signal.
func TestGuardDies(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const lingering = "frozen postmaster and lingering socket"
	for name, freeze := range map[string]bool{"": false, "frozen postmaster": true, lingering: true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newGuardedPrimary(t, "a")
			client, err := a.connect("postgres")
			require.NoError(t, err)
			defer client.Close(a.ctx()) //nolint:errcheck // the server closes the connection
			status := a.status()
			guardPID := a.guardOf()
			if freeze {
				require.NoError(t, syscall.Kill(status.Postgres, syscall.SIGSTOP))
			}
			if name == lingering { // keep the socket unresponsive for longer than the request timeout
				socket := filepath.Join(a.cfg.StateDir, "guard", "socket")
				require.NoError(t, os.Remove(socket))
				held, err := net.Listen("unix", socket)
				require.NoError(t, err)
				time.AfterFunc(3*time.Second, func() { _ = held.Close() }) // Close removes the socket
			}
			require.NoError(t, syscall.Kill(guardPID, syscall.SIGKILL))
			_, err = a.WaitChange(a.ctx(), status.Generation)
			require.NoError(t, err)
			a.awaitDead()
			require.Equal(t, pg.ProcessCrashed, a.status().Process)
			require.False(t, a.serverRuns())
			require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), "the server must start under a new guard, using the unexpired deadline")
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		})
	}
}

// hasPendingConnection returns a check that succeeds once a Unix socket has a connection that has
// not been accepted. The kernel lists such a connection with state 02 and inode 0.
func hasPendingConnection(socket string) func(context.Context) error {
	pending := regexp.MustCompile(` 02 +0 ` + regexp.QuoteMeta(socket) + "\n")
	return func(context.Context) error {
		table, err := os.ReadFile("/proc/net/unix")
		if err == nil && !pending.Match(table) {
			return errors.New("no pending connection")
		}
		return err
	}
}

// TestGuardDiesBeforeFirstContact covers a new agent that finds an unresponsive guard. It must keep
// retrying, and must stop the server when that guard dies.
func TestGuardDiesBeforeFirstContact(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, meanwhile := range []bool{false, true} {
		t.Run(map[bool]string{false: "after the agent has started", true: "while the agent is connecting"}[meanwhile], func(t *testing.T) {
			t.Parallel()
			a := newGuardedPrimary(t, "a")
			guardPID, postmaster := a.guardOf(), a.status().Postgres
			require.NoError(t, a.Close())
			require.NoError(t, syscall.Kill(guardPID, syscall.SIGSTOP))
			die := func() {
				_ = syscall.Kill(postmaster, syscall.SIGSTOP) // if either process is missing, the test fails below
				_ = syscall.Kill(guardPID, syscall.SIGKILL)
			}
			if meanwhile {
				socket := process.GuardSocket(a.cfg.StateDir)
				go func() {
					if testbed.Until(t.Context(), 5*time.Millisecond, "the agent to connect", hasPendingConnection(socket)) == nil {
						die()
					}
				}()
			}
			a.open()
			if !meanwhile {
				require.Equal(t, postmaster, a.status().Postgres)
				die()
			}
			a.awaitDead()
			requireGone(t, postmaster)
		})
	}
}

// TestFrozenGuardOfAnEarlierAgent verifies that the next start kills a frozen guard that has no
// server and no connection.
func TestFrozenGuardOfAnEarlierAgent(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newGuardedPrimary(t, "a")
	guardPID := a.guardOf()
	require.NoError(t, a.Close())
	require.NoError(t, syscall.Kill(guardPID, syscall.SIGSTOP))
	a.open()
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.False(t, alive(guardPID))
}

// TestGuardIsFrozen verifies that SetDeadline times out on a frozen guard, and that the server can
// still be stopped and started.
func TestGuardIsFrozen(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newGuardedPrimary(t, "a")
	guardPID := a.guardOf()
	require.NoError(t, syscall.Kill(guardPID, syscall.SIGSTOP))
	short, cancel := context.WithTimeout(a.ctx(), 50*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, a.SetDeadline(short, fixedDuration(time.Hour)), context.DeadlineExceeded)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, pg.ProcessStopped, a.status().Process)
	require.True(t, alive(guardPID))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.False(t, alive(guardPID), "the next start must kill the frozen guard")
	require.NotEqual(t, guardPID, a.guardOf())
}

// TestGuardAndAgentAreFrozen verifies that the guard stops the server as soon as it resumes after a
// freeze that outlasted the deadline.
func TestGuardAndAgentAreFrozen(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	first := a.startAgent(agentJob{Work: "hold"})
	first.await("moved")
	postmaster := a.postmaster()
	guardPID := a.parentOf(postmaster)
	first.freeze()
	require.NoError(t, syscall.Kill(guardPID, syscall.SIGSTOP))
	passes := guard.Now().Add(shortDeadline)
	a.await("the deadline passes", func() bool { return passes.Reached(guard.Now()) })
	require.True(t, alive(postmaster))
	first.thaw()
	require.NoError(t, syscall.Kill(guardPID, syscall.SIGCONT))
	a.await("the server exits", func() bool { return !a.serverRuns() })
	first.kill()
	a.open()
	require.Equal(t, pg.ProcessCrashed, a.status().Process)
}

// postmaster returns the PID in postmaster.pid.
func (n *node) postmaster() int {
	n.tb.Helper()
	text, err := os.ReadFile(filepath.Join(n.cfg.DataDir, "postmaster.pid"))
	require.NoError(n.tb, err)
	pid, _, _ := strings.Cut(string(text), "\n")
	return atoi(n.tb, pid)
}

// TestAgentsKilledInGuardedStarts verifies that the next agent can start the server after an agent
// was killed in the middle of a start.
func TestAgentsKilledInGuardedStarts(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	guardLog := filepath.Join(a.cfg.StateDir, "guard.log")
	for round, moment := range []func() bool{
		func() bool { return true },
		func() bool { _, err := os.Stat(filepath.Join(a.cfg.StateDir, "guard", "socket")); return err == nil },
		func() bool { info, err := os.Stat(guardLog); return err == nil && info.Size() > 0 },
		func() bool { _, err := os.Stat(filepath.Join(a.cfg.DataDir, "postmaster.pid")); return err == nil },
	} {
		require.NoError(t, os.RemoveAll(guardLog))
		first := a.startAgent(agentJob{Work: "lead-held"})
		a.await("the agent reaches the kill point", moment)
		first.kill()
		a.open()
		t.Logf("round %d: the next agent finds %s", round, a.status().Process)
		stopPrimary := func() {
			require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)))
			require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
		}
		if a.status().Process == pg.ProcessStarting || a.status().Process == pg.ProcessRunning {
			stopPrimary()
		}
		if err := a.StartStandby(a.ctx(), pg.Upstream{}); err != nil {
			require.ErrorContains(t, err, "running as a primary", "the guard may have completed the first agent's start request in the meantime")
			stopPrimary()
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
		}
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	}
}

// TestServerWithoutItsGuard verifies that a server that was started without a guard keeps running
// without one.
func TestServerWithoutItsGuard(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.ErrorIs(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)), errors.ErrUnsupported)
	program := needGuard(t)
	for _, n := range []*node{a, b} {
		require.NoError(t, n.Close())
		n.cfg.NoGuard = false
		n.cfg.Guard = &pgctl.Guard{Program: program}
		n.open()
		require.Equal(t, pg.HealthAlive, n.status().Health)
	}
	require.ErrorIs(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)), errors.ErrUnsupported)
	require.NoError(t, b.SetDeadline(b.ctx(), fixedDuration(time.Hour)), "a standby needs no deadline")
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.ErrorIs(t, err, pg.ErrUnguarded)
	_, err = b.Position(b.ctx())
	require.NoError(t, err, "the standby must not have been promoted")
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)), "the unguarded server has stopped")
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(2*time.Hour)))
}

func TestGuardedStartFailures(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	require.NoError(t, os.MkdirAll(filepath.Join(a.cfg.StateDir, "guard"), 0o755))
	require.NoError(t, os.Chmod(filepath.Join(a.cfg.StateDir, "guard"), 0o755))
	require.ErrorContains(t, a.StartStandby(a.ctx(), pg.Upstream{}), "0700")
	require.NoError(t, os.Chmod(filepath.Join(a.cfg.StateDir, "guard"), 0o700))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.place(filepath.Join(a.cfg.DataDir, "pg_hba.conf"), "")
	a.cfg.HBA = []string{"local all all nonsense"}
	require.NoError(t, a.Close())
	a.open()
	require.ErrorContains(t, a.StartStandby(a.ctx(), pg.Upstream{}), "pg_hba.conf", "the error must include the server's message")
}

func TestGuardConfigIsChecked(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	needGuard(t)
	cfg := validConfig(t)
	for want, edit := range map[string]func(*pgctl.Config){
		"no such file":            func(c *pgctl.Config) { c.Guard.Program = "/nowhere/pghad-guard" },
		"absolute path":           func(c *pgctl.Config) { c.Guard.Program = "." },
		"whole number of seconds": func(c *pgctl.Config) { c.Guard.WatchdogTimeout = time.Millisecond },
		"is too long":             func(c *pgctl.Config) { c.SocketDir = c.StateDir; c.StateDir += "/" + longName },
	} {
		wrong := cfg
		wrong.Guard = &pgctl.Guard{Program: "/bin/true"}
		edit(&wrong)
		_, err := pgctl.New(wrong)
		require.ErrorContains(t, err, want, want)
	}
	for want, commands := range map[string]pgctl.Commands{
		"Start command": {Stop: []string{"a"}},
		"Stop command":  {Start: []string{"a"}, Stop: []string{""}},
	} {
		wrong := cfg
		wrong.Commands = &commands
		_, err := pgctl.New(wrong)
		require.ErrorContains(t, err, want)
	}
}

const longName = "a-name-that-is-far-too-long-for-the-path-of-a-socket-and-that-nobody-would-give-to-a-directory"

// TestGuardedServerWithSymlinkedLog verifies that the server log can be a symlink to another
// location.
func TestGuardedServerWithSymlinkedLog(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", underGuard(t))
	a.initialize()
	elsewhere := filepath.Join(filepath.Dir(a.cfg.StateDir), "elsewhere.log")
	require.NoError(t, os.Symlink(elsewhere, filepath.Join(a.cfg.StateDir, "postgresql.log")))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	text, err := os.ReadFile(elsewhere)
	require.NoError(t, err)
	require.Contains(t, string(text), "starting PostgreSQL")
}
