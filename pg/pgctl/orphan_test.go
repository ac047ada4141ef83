package pgctl_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// agentVariable makes the test binary run as an agent, which the test can kill in the middle of its
// work. The value is an agentJob in JSON.
const agentVariable = "PGCTL_TEST_AGENT"

// agentJob tells an agent what to do with its controller.
type agentJob struct {
	Config pgctl.Config `json:"config"`
	Work   string       `json:"work"` // a key of agentTasks
	Up     pg.Upstream  `json:"up"`
	Next   pg.Timeline  `json:"next"`
	Backup pitr.Backup  `json:"backup"`
	// KillAt, if set, is the number of the side effect before which the agent kills itself.
	KillAt int `json:"kill_at"`
	// KillRun, if set, is how long after starting its first tool the agent kills itself.
	KillRun time.Duration `json:"kill_run"`
}

// report writes a progress line to the parent process.
func report(words ...any) { _, _ = fmt.Fprintln(os.Stdout, words...) } // the parent may have exited

// agentTasks are the tasks that an agent can perform.
var agentTasks = map[string]func(context.Context, *pgctl.Controller, agentJob) error{
	"lead": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		if err := setDeadlineIfGuarded(ctx, c, o.Config); err != nil {
			return err
		}
		if err := c.StartPrimary(ctx, warrant{}, anyOf(1, "b")); err != nil {
			return err
		}
		return c.OpenGate(ctx)
	},
	"follow": func(ctx context.Context, c *pgctl.Controller, o agentJob) error { return c.StartStandby(ctx, o.Up) },
	"stop":   func(ctx context.Context, c *pgctl.Controller, _ agentJob) error { return c.Stop(ctx, pg.StopFast) },
	"promote": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		if err := setDeadlineIfGuarded(ctx, c, o.Config); err != nil {
			return err
		}
		_, err := c.Promote(ctx, warrant{}, o.Next, pg.Position{})
		return err
	},
	"init":  func(ctx context.Context, c *pgctl.Controller, _ agentJob) error { return c.Init(ctx) },
	"fence": func(ctx context.Context, c *pgctl.Controller, _ agentJob) error { return c.Fence(ctx) },
	"rewind": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		_, err := c.Rewind(ctx, o.Up)
		return err
	},
	"clone": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		_, err := c.Clone(ctx, o.Up)
		return err
	},
	"beside": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		_, err := c.CloneBeside(ctx, o.Up)
		return err
	},
	"rewind-beside": func(ctx context.Context, c *pgctl.Controller, o agentJob) error {
		_, err := c.RewindBeside(ctx, o.Up)
		return err
	},
	"take-back": func(ctx context.Context, c *pgctl.Controller, _ agentJob) error { return c.TakeBack(ctx) },
	"give-up":   func(ctx context.Context, c *pgctl.Controller, _ agentJob) error { return c.GiveUp(ctx) },
	"restore":   func(ctx context.Context, c *pgctl.Controller, o agentJob) error { return c.Restore(ctx, o.Backup) },
	"hold":      leadWithShortDeadline,
	"lead-held": leadGuarded,
	"change": func(ctx context.Context, c *pgctl.Controller, _ agentJob) error {
		for i := 0; ; i++ {
			if err := c.SetSync(ctx, anyOf(1, "b"+strconv.Itoa(i))); err != nil {
				return err
			}
			report("changed", i)
		}
	},
}

func TestMain(m *testing.M) {
	withoutPtrace()
	if text := os.Getenv(agentVariable); text != "" {
		runAgent(text)
		os.Exit(0)
	}
	testbed.SetParallelism(6) // many tests wait for PostgreSQL's timers
	code := m.Run()
	removeGuard()
	_ = os.RemoveAll(initCache.dir) // best-effort cleanup
	os.Exit(code)
}

// runAgent performs a job and then blocks until its parent kills it or exits.
func runAgent(text string) {
	var o agentJob
	err := json.Unmarshal([]byte(text), &o)       //nolint:musttag // the JSON is only passed between test processes
	o.Config.Timeouts().Connect = testTimeout / 3 // as in newNode; the JSON does not include it
	if err == nil {
		var c *pgctl.Controller
		effects, armed := killingEffects(o.KillAt, o.KillRun)
		*o.Config.Hooks() = effects
		if c, err = pgctl.New(o.Config); err == nil {
			armed.Store(true)
			report("begun")
			err = agentTasks[o.Work](context.Background(), c, o)
		}
	}
	if err != nil {
		report("error:", err)
	} else {
		report("done")
	}
	_, _ = bufio.NewReader(os.Stdin).ReadByte() // the parent never writes
}

// agent is a running agent process.
type agent struct {
	tb    testing.TB
	cmd   *exec.Cmd
	lines *bufio.Scanner
}

// startAgent closes the node's controller and starts an agent process that performs a job.
func (n *node) startAgent(o agentJob) *agent {
	n.tb.Helper()
	require.NoError(n.tb, n.Close())
	o.Config = n.cfg
	o.Config.Logger = nil
	text, err := json.Marshal(o) //nolint:musttag // the JSON is only passed between test processes
	require.NoError(n.tb, err)
	self, err := os.Executable()
	require.NoError(n.tb, err)
	a := &agent{tb: n.tb, cmd: exec.Command(self)}
	a.cmd.Env = append(os.Environ(), agentVariable+"="+string(text))
	a.cmd.Stderr = os.Stderr
	out, err := a.cmd.StdoutPipe()
	require.NoError(n.tb, err)
	_, err = a.cmd.StdinPipe()
	require.NoError(n.tb, err)
	a.lines = bufio.NewScanner(out)
	require.NoError(n.tb, a.cmd.Start())
	n.tb.Cleanup(a.kill)
	a.await("begun")
	return a
}

// await reads the agent's output up to the first line with the given prefix.
func (a *agent) await(prefix string) {
	a.tb.Helper()
	for a.lines.Scan() {
		if strings.HasPrefix(a.lines.Text(), prefix) {
			return
		}
		require.NotContains(a.tb, a.lines.Text(), "error:")
	}
	a.tb.Fatalf("agent exited without printing %q: %v", prefix, a.lines.Err())
}

func (a *agent) kill() {
	if a.cmd.ProcessState == nil {
		_ = a.cmd.Process.Kill()
		_ = a.cmd.Wait() // fails because the agent was killed
	}
}

func TestOrphanIsTakenOver(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", longKillAfter)
	a.initialize()
	first := a.startAgent(agentJob{Work: "lead"})
	first.await("done")
	first.kill()

	a.open()
	status := a.status()
	require.Equal(t, pg.ProcessRunning, status.Process)
	require.Equal(t, pg.HealthAlive, status.Health)
	require.Equal(t, pg.RolePrimary, status.Role)
	require.Equal(t, pg.Timeline(1), status.Timeline)
	require.True(t, status.GateOpen)
	require.True(t, status.Sync.Equal(anyOf(1, "b")))
	view, err := a.SyncView(a.ctx())
	require.NoError(t, err)
	require.True(t, view.Setting.Equal(anyOf(1, "b")))
	require.Equal(t, "f", a.sql("SELECT pg_is_in_recovery()"))

	// The exit is detected without waiting for init to reap the postmaster.
	a.kill9()
	_, err = a.WaitChange(a.ctx(), status.Generation)
	require.NoError(t, err)
	status = a.status()
	require.Equal(t, pg.ProcessCrashed, status.Process)
	require.Equal(t, pg.HealthDead, status.Health)
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
}

func TestOrphanIsStopped(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, mode := range []pg.StopMode{pg.StopFast, pg.StopImmediate} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			a := newNode(t, "a")
			a.initialize()
			first := a.startAgent(agentJob{Work: "lead"})
			first.await("done")
			first.kill()
			a.open()
			seen := a.status()
			require.NoError(t, a.Stop(a.ctx(), mode))
			status := a.status()
			require.Equal(t, pg.HealthDead, status.Health)
			require.Equal(t, pg.ProcessStopped, status.Process)
			require.Equal(t, seen.Generation+1, status.Generation)
			requireGone(t, seen.Postgres)
			disk, err := a.OnDisk(a.ctx())
			require.NoError(t, err)
			require.Equal(t, mode == pg.StopFast, disk.Clean)
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
		})
	}
}

// requireGone checks that a process can no longer run, because it has no address space. Its state
// would not show that: the kernel reports an exiting process as running until it becomes a zombie,
// which is after it has released its memory, files and working directory.
func requireGone(tb testing.TB, pid int) {
	tb.Helper()
	memory, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "statm"))
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return
	}
	require.NoError(tb, err)
	pages, _, _ := strings.Cut(string(memory), " ")
	require.Equal(tb, "0", pages, "process %d must have exited", pid)
}

// TestTakeOverStartingServer covers a new agent that finds a server that does not accept
// connections yet.
func TestTakeOverStartingServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b")
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	// Without the WAL up to the end of the backup, the copy never becomes consistent and rejects
	// connections.
	segments, err := filepath.Glob(filepath.Join(b.cfg.DataDir, "pg_wal", "0*"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	for _, path := range segments {
		require.NoError(t, os.Remove(path))
	}
	up := a.up("b")
	up.Port = freePort(t) // nothing listens on this port
	first := b.startAgent(agentJob{Work: "follow", Up: up})
	started := func() bool {
		text, err := os.ReadFile(filepath.Join(b.cfg.DataDir, "postmaster.pid"))
		return err == nil && strings.Contains(string(text), "starting")
	}
	b.await("the server starts", started)
	first.kill()

	b.open()
	status := b.status()
	require.Equal(t, pg.ProcessStarting, status.Process)
	require.Equal(t, pg.HealthUnknown, status.Health)
	require.NotEmpty(t, status.Err)
	short, cancel := context.WithTimeout(b.ctx(), 50*time.Millisecond)
	defer cancel()
	require.Error(t, b.StartStandby(short, a.up("b")))
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	require.Equal(t, pg.HealthDead, b.status().Health)
}

// TestTakeOverStoppingServer covers an agent that was killed during a shutdown that a standby is
// delaying.
func TestTakeOverStoppingServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout)
	b := newStandby(t, "b", a)
	thaw := b.freeze(b.receiver())
	first := a.startAgent(agentJob{Work: "stop"})
	a.await("the server is stopping", func() bool {
		text, err := os.ReadFile(filepath.Join(a.cfg.DataDir, "postmaster.pid"))
		return err == nil && strings.Contains(string(text), "stopping")
	})
	first.kill()

	a.open()
	status := a.status()
	require.Equal(t, pg.ProcessStopping, status.Process)
	require.Equal(t, pg.HealthUnknown, status.Health)
	thaw()
	_, err := a.WaitChange(a.ctx(), status.Generation)
	require.NoError(t, err)
	status = a.status()
	require.Equal(t, pg.ProcessStopped, status.Process, "the control file shows a clean shutdown")
	require.Equal(t, pg.HealthDead, status.Health)
}

// TestTakeOverDuringPromotion verifies that the next agent completes a promotion during which the
// previous agent was killed.
func TestTakeOverDuringPromotion(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	a.crash()
	require.NoError(t, b.Fence(b.ctx()))
	startup := atoi(t, b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
	thaw := b.freeze(startup)
	first := b.startAgent(agentJob{Work: "promote", Next: 4})
	b.await("the promotion is requested", func() bool {
		_, err := os.Stat(filepath.Join(b.cfg.DataDir, "promote"))
		return err == nil
	})
	first.kill()

	b.open()
	status := b.status()
	require.Equal(t, pg.ProcessRunning, status.Process)
	require.Equal(t, pg.RoleStandby, status.Role)
	require.False(t, status.GateOpen)
	thaw()
	b.await("the promotion completes", func() bool {
		promotion, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
		return err == nil && promotion.Timeline == 4
	})
	status = b.status()
	require.Equal(t, pg.RolePrimary, status.Role)
	require.Equal(t, pg.Timeline(4), status.Timeline)
}

// TestAgentsKilledInChanges kills agents at arbitrary points in a settings change. It verifies that
// the setting that the next agent sees is in effect and stays in effect.
func TestAgentsKilledInChanges(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a := newPrimary(t, "a")
	require.NoError(t, a.Checkpoint(a.ctx()))
	for round := range 8 {
		first := a.startAgent(agentJob{Work: "change"})
		for range round {
			first.await("changed")
		}
		first.kill()
		a.open()
		status := a.status()
		require.Equal(t, a.sql("SHOW synchronous_standby_names"), status.Sync.String())
		view, err := a.SyncView(a.ctx())
		require.NoError(t, err)
		a.requireSettled(view)
	}
}

// requireSettled checks that the server, its configuration files and the state file all have the
// synchronous setting in view, so that neither a reload nor a restart would change the setting.
func (n *node) requireSettled(view pg.SyncView) {
	n.tb.Helper()
	require.Equal(n.tb, view.Setting.String(), n.sql("SHOW synchronous_standby_names"))
	require.Equal(n.tb, view.Setting.String(), n.sql("SELECT setting FROM pg_file_settings WHERE name = 'synchronous_standby_names' AND applied"))
	var note struct {
		Sync string `json:"synchronous_standby_names"`
	}
	text, err := os.ReadFile(filepath.Join(n.cfg.StateDir, "settings.json"))
	require.NoError(n.tb, err)
	require.NoError(n.tb, json.Unmarshal(text, &note))
	require.Equal(n.tb, view.Setting.String(), note.Sync)
}

// TestInterruptedChange interrupts a settings change after each of its writes: the state file,
// pg_hba.conf and pghad.conf. The server has not reloaded in any of these cases.
func TestInterruptedChange(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	files := []string{"settings.json", "pg_hba.conf", "pghad.conf"}
	for written := 1; written <= len(files); written++ {
		for _, opens := range []bool{false, true} {
			t.Logf("interrupted after %s, opening client access: %t", files[written-1], opens)
			require.NoError(t, a.SetSync(a.ctx(), anyOf(1, "old")))
			if opens {
				// Restart the primary with client access closed.
				require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
				require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, anyOf(1, "old")))
			}
			a.simulateInterruptedChange(files[:written], opens)
			a.open()

			status := a.status()
			require.True(t, status.Sync.Equal(anyOf(1, "old")), "Status must show the setting that is in effect")
			require.False(t, status.GateOpen, "client access must be reported as closed while it is closed or unknown")
			view, err := a.SyncView(a.ctx())
			require.NoError(t, err)
			require.True(t, view.Setting.Equal(anyOf(1, "new")), "SyncView must complete the interrupted change")
			a.requireSettled(view)
			require.Equal(t, opens, a.status().GateOpen)
			require.Equal(t, opens, a.admitsClients())

			require.NoError(t, a.OpenGate(a.ctx()))
			require.True(t, a.status().GateOpen)
			require.True(t, a.admitsClients())
			view, err = a.SyncView(a.ctx())
			require.NoError(t, err)
			a.requireSettled(view)
		}
	}
}

func (n *node) admitsClients() bool {
	client, err := n.connect("client")
	if err != nil {
		require.ErrorContains(n.tb, err, "pg_hba")
		return false
	}
	require.NoError(n.tb, client.Close(n.ctx()))
	return true
}

// simulateInterruptedChange leaves the state of an agent that was killed while changing the
// synchronous setting to "new" and client access to gateOpen. Only the given files are written.
func (n *node) simulateInterruptedChange(files []string, gateOpen bool) {
	n.tb.Helper()
	require.NoError(n.tb, n.Close())
	for _, name := range files {
		path := filepath.Join(n.cfg.DataDir, name)
		if name == "settings.json" {
			path = filepath.Join(n.cfg.StateDir, name)
		}
		text, err := os.ReadFile(path)
		require.NoError(n.tb, err)
		content := string(text)
		switch name {
		case "settings.json":
			var note map[string]any
			require.NoError(n.tb, json.Unmarshal(text, &note))
			revision, ok := note["revision"].(float64)
			require.True(n.tb, ok)
			note["revision"] = revision + 1
			note["gate_open"] = gateOpen
			note["synchronous_standby_names"] = anyOf(1, "new").String()
			changed, err := json.Marshal(note)
			require.NoError(n.tb, err)
			content = string(changed)
		case "pg_hba.conf":
			content = strings.ReplaceAll(content, n.cfg.HBA[0], "")
			if gateOpen {
				content += n.cfg.HBA[0] + "\n"
			}
		default:
			revision := atoi(n.tb, n.sql("SHOW pghad.revision"))
			content = strings.ReplaceAll(content, `"old"`, `"new"`)
			content = strings.ReplaceAll(content, "'"+strconv.Itoa(revision)+"'", "'"+strconv.Itoa(revision+1)+"'")
		}
		require.NotEqual(n.tb, string(text), content)
		n.place(path, content)
	}
}

// TestChangeInterruptedByContext verifies that SyncView completes a change whose context expired.
func TestChangeInterruptedByContext(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.NoError(t, a.SetSync(a.ctx(), anyOf(1, "old")))
	thaw := a.freeze(a.status().Postgres)
	ctx, cancel := context.WithTimeout(a.ctx(), 50*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, a.SetSync(ctx, anyOf(1, "new")), context.DeadlineExceeded)
	thaw()
	view, err := a.SyncView(a.ctx())
	require.NoError(t, err)
	require.True(t, view.Setting.Equal(anyOf(1, "new")))
	a.requireSettled(view)
}
