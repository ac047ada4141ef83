package pgctl_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// byCommands makes a node run its server with pg_ctl, which stands in for a service manager. The
// commands record each start and stop.
func byCommands(tb testing.TB) func(*pgctl.Config) {
	tb.Helper()
	if _, err := exec.LookPath("runuser"); err != nil && os.Geteuid() == 0 {
		testbed.Skipf(tb, "running this test as root requires runuser from util-linux")
	}
	return func(cfg *pgctl.Config) {
		as := ""
		if os.Geteuid() == 0 {
			as = "runuser -u postgres -- "
		}
		ctl := as + filepath.Join(cfg.BinDir, "pg_ctl") + " -D " + cfg.DataDir
		commandLog := filepath.Join(filepath.Dir(cfg.DataDir), "noted")
		cfg.Commands = &pgctl.Commands{
			Start:   []string{"sh", "-c", "echo start >> " + commandLog + "; exec " + ctl + " -w start"},
			Stop:    []string{"sh", "-c", "echo stop >> " + commandLog + "; exec " + ctl + " -m fast stop"},
			Status:  []string{"sh", "-c", "exec " + ctl + " status"},
			Timeout: testTimeout,
		}
	}
}

// commandLogPath returns the file in which the commands record their calls.
func (n *node) commandLogPath() string { return filepath.Join(filepath.Dir(n.cfg.DataDir), "noted") }

// commandLog returns the calls that the commands have recorded.
func (n *node) commandLog() string {
	n.tb.Helper()
	text, err := os.ReadFile(n.commandLogPath())
	require.NoError(n.tb, err)
	return string(text)
}

func TestServerRunByCommands(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", byCommands(t))
	b := newStandby(t, "b", a, byCommands(t))
	status := a.status()
	require.Equal(t, pg.ProcessRunning, status.Process)
	require.NotEqual(t, os.Getpid(), a.parentOf(status.Postgres))

	// The server keeps running when the controller is restarted.
	require.NoError(t, a.Close())
	a.open()
	require.Equal(t, status.Postgres, a.status().Postgres)
	require.NoError(t, a.SetSync(a.ctx(), anyOf(1, "b")))
	a.sql("INSERT INTO t VALUES (1)")

	// The controller detects the exit, and can start the server again.
	seen := a.status().Generation
	a.kill9()
	_, err := a.WaitChange(a.ctx(), seen)
	require.NoError(t, err)
	require.Equal(t, pg.ProcessCrashed, a.status().Process)
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, anyOf(1, "b")))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, pg.ProcessStopped, a.status().Process)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean)
	require.Equal(t, "start\nstart\nstop\n", a.commandLog())

	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	require.Equal(t, pg.HealthDead, b.status().Health)
	require.Equal(t, "start\n", b.commandLog(), "an immediate shutdown must not run a command")
}

func TestCommandsThatFail(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", byCommands(t))
	a.initialize()
	start := func(edit func(*pgctl.Commands)) error {
		commands := *a.cfg.Commands
		edit(&commands)
		original := a.cfg.Commands
		a.cfg.Commands = &commands
		defer func() { a.cfg.Commands = original }()
		require.NoError(t, a.Close())
		a.open()
		return a.StartStandby(a.ctx(), pg.Upstream{})
	}
	require.ErrorContains(t, start(func(c *pgctl.Commands) {
		c.Start = []string{"sh", "-c", "echo 'error: the unit is masked' >&2; exit 5"}
	}), "the unit is masked")
	require.ErrorContains(t, start(func(c *pgctl.Commands) { c.Start = []string{"/nowhere/systemctl"} }), "/nowhere/systemctl")
	require.ErrorContains(t, start(func(c *pgctl.Commands) { c.Start = []string{"true"} }), "no server running")
	a.await("the start command finishes within its timeout", func() bool {
		err := start(func(c *pgctl.Commands) { c.Start, c.Status, c.Timeout = []string{"true"}, nil, 100*time.Millisecond })
		require.ErrorContains(t, err, "took longer than 100ms")
		return strings.Contains(err.Error(), "wait for the postmaster after the start command")
	})
	require.ErrorContains(t, start(func(c *pgctl.Commands) {
		c.Start, c.Timeout = []string{"sh", "-c", "sleep 1000 & wait"}, 100*time.Millisecond
	}), "start command sh took longer than 100ms")
	require.Equal(t, pg.HealthDead, a.status().Health)

	// The server is stopped even if the stop command fails.
	require.NoError(t, start(func(c *pgctl.Commands) { c.Stop = []string{"false"} }))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, pg.ProcessStopped, a.status().Process)

	// An interrupted start is rolled back.
	require.NoError(t, start(func(*pgctl.Commands) {}))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	short, cancel := context.WithCancel(a.ctx())
	started := make(chan error, 1)
	go func() { started <- a.StartStandby(short, pg.Upstream{}) }()
	a.await("the server process appears", func() bool { return a.serverRuns() })
	cancel()
	if err := <-started; err != nil {
		require.ErrorIs(t, err, context.Canceled)
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.await("the server exits", func() bool { return !a.serverRuns() }) // pg_ctl waits only for postmaster.pid to disappear
}

// TestStartCommandInterruptedEarly interrupts a start command before its postmaster exists. Killing
// the command would not cancel the start, because pg_ctl runs the postmaster in its own session and
// systemctl leaves the job to systemd.
func TestStartCommandInterruptedEarly(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", byCommands(t))
	a.initialize()
	begun, proceed := filepath.Join(t.TempDir(), "begun"), filepath.Join(t.TempDir(), "proceed")
	original := a.cfg.Commands.Start
	a.cfg.Commands.Start = []string{"sh", "-c", "touch " + begun +
		"; setsid sh -c 'until test -e " + proceed + "; do sleep 0.01; done; exec \"$@\"' - \"$@\" & wait", "-"}
	a.cfg.Commands.Start = append(a.cfg.Commands.Start, original...)
	require.NoError(t, a.Close())
	a.open()

	short, cancel := context.WithCancel(a.ctx())
	started := make(chan error, 1)
	go func() { started <- a.StartStandby(short, pg.Upstream{}) }()
	a.await("the start command is running", func() bool { _, err := os.Stat(begun); return err == nil })
	cancel()
	a.await("the stop command has been run", func() bool {
		text, err := os.ReadFile(a.commandLogPath())
		return err == nil && strings.Contains(string(text), "stop")
	})
	require.NoError(t, os.WriteFile(proceed, nil, 0o600))
	require.ErrorIs(t, <-started, context.Canceled)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	// The stop command is repeated until the start command has exited.
	require.Regexp(t, `^(stop\n)+start\n(stop\n)+$`, a.commandLog(), "the server must be stopped after its late start")
	require.False(t, a.serverRuns())
}
