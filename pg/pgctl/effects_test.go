package pgctl_test

import (
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// everyBoundary enables the exhaustive run, which kills an agent before every side effect and takes
// an hour. By default, only a sample of these kill points is tested.
var everyBoundary = flag.Bool("boundaries", false, "kill agents at every effect boundary of every runner instead of a sample")

// runnerKind is one way to run the server in the tests that kill agents.
type runnerKind struct {
	name        string
	edit        func(testing.TB) func(*pgctl.Config)
	first, step int // the first sampled boundary, and the distance between samples
}

// runners returns the kinds of runner to test. Tests that run no server pass false for the matters
// argument. They get only the first kind, except in the exhaustive run.
func runners(matters bool) []runnerKind {
	all := []runnerKind{
		{"child", func(testing.TB) func(*pgctl.Config) { return func(*pgctl.Config) {} }, 1, 7},
		{"guard", underGuard, 3, 17},
		{"commands", byCommands, 2, 17},
	}
	if !matters && !*everyBoundary {
		return all[:1]
	}
	return all
}

// forEachRunner runs a test once for each kind of runner.
func forEachRunner(t *testing.T, matters bool, test func(t *testing.T, by runnerKind)) {
	t.Helper()
	for _, by := range runners(matters) {
		t.Run(by.name, func(t *testing.T) {
			t.Parallel()
			test(t, by)
		})
	}
}

// useRunner stops the server and switches the node to another kind of runner.
func (n *node) useRunner(by runnerKind) {
	n.tb.Helper()
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
	require.NoError(n.tb, n.Close())
	by.edit(n.tb)(&n.cfg)
	n.open()
}

// setDeadlineIfGuarded sets a distant deadline if the server runs under a guard.
func setDeadlineIfGuarded(ctx context.Context, c *pgctl.Controller, cfg pgctl.Config) error {
	if cfg.Guard == nil {
		return nil
	}
	return c.SetDeadline(ctx, fixedDuration(time.Hour))
}

// lead starts the node's server as a primary.
func (n *node) lead(setting pg.SyncSetting) {
	n.tb.Helper()
	require.NoError(n.tb, setDeadlineIfGuarded(n.ctx(), n.Controller, n.cfg))
	require.NoError(n.tb, n.StartPrimary(n.ctx(), warrant{}, setting))
}

// killingEffects returns hooks that kill this process just before the side effect with the given
// number. If the pause argument is positive, the hooks instead kill the process that long after the
// first tool is started.
func killingEffects(at int, pause time.Duration) (effects host.Effects, armed *atomic.Bool) {
	armed = new(atomic.Bool)
	var count atomic.Int64
	return host.Effects{Before: func(name string) {
		switch {
		case !armed.Load():
		case pause > 0 && strings.HasPrefix(name, "run ") && count.Add(1) == 1:
			report("dies", name)
			time.AfterFunc(pause, func() { _ = syscall.Kill(os.Getpid(), syscall.SIGKILL) })
		case pause == 0 && int(count.Add(1)) == at:
			report("dies", name)
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	}}, armed
}

// image is a snapshot of a stopped node's directories.
type image struct {
	n    *node
	path string
}

// image stops the server, closes the controller and takes a snapshot.
func (n *node) image() image {
	n.tb.Helper()
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopImmediate))
	require.NoError(n.tb, n.Close())
	i := image{n, filepath.Dir(n.cfg.DataDir) + "/image"}
	require.NoError(n.tb, os.Mkdir(i.path, 0o755))
	i.copy(filepath.Dir(n.cfg.DataDir), i.path)
	return i
}

func (i image) copy(from, to string) {
	i.n.tb.Helper()
	for _, name := range []string{"data", "data.old", "state"} {
		require.NoError(i.n.tb, os.RemoveAll(filepath.Join(to, name)))
		if _, err := os.Stat(filepath.Join(from, name)); errors.Is(err, os.ErrNotExist) {
			continue
		}
		out, err := exec.CommandContext(i.n.ctx(), "cp", "-a", filepath.Join(from, name), filepath.Join(to, name)).CombinedOutput()
		require.NoError(i.n.tb, err, string(out))
	}
}

// restore restores the snapshot and opens a new controller.
func (i image) restore() {
	i.n.tb.Helper()
	root := filepath.Dir(i.n.cfg.DataDir)
	for _, rest := range []string{".new", ".old"} {
		require.NoError(i.n.tb, os.RemoveAll(i.n.cfg.DataDir+rest))
	}
	i.copy(i.path, root)
	i.n.open()
}

// killTest tests one operation by killing the agent between its side effects.
type killTest struct {
	n        *node
	by       runnerKind
	agentJob agentJob
	before   func() // prepares the operation's initial state; nil uses the snapshot as is
	finish   func() // how the next agent reaches the same final state
}

// run kills an agent before each selected side effect in turn, and calls k.finish after each kill.
// Every round starts from the node's current state.
func (k killTest) run(t *testing.T) {
	t.Helper()
	start := k.n.image()
	first, step := k.by.first, k.by.step
	if *everyBoundary {
		first, step = 1, 1
	}
	boundaries := 0
	for at := first; ; at += step {
		start.restore()
		if k.before != nil {
			k.before()
		}
		k.agentJob.KillAt = at
		agent := k.n.startAgent(k.agentJob)
		point := agent.awaitDeath()
		agent.kill() // in case the agent finished its work
		k.n.open()
		k.n.requireNoTools()
		if point == "" {
			k.finish()
			require.NoError(t, k.n.Stop(k.n.ctx(), pg.StopImmediate))
			break
		}
		boundaries++
		t.Logf("%s, %s: killed at %d, before %q", k.agentJob.Work, k.by.name, at, point)
		k.finish()
		require.NoError(t, k.n.Stop(k.n.ctx(), pg.StopImmediate))
		require.NoError(t, k.n.Close())
	}
	require.NotZero(t, boundaries)
	t.Logf("%s, %s: %d boundaries", k.agentJob.Work, k.by.name, boundaries)
}

// awaitDeath returns the side effect before which the agent killed itself, or "" if it finished its
// work.
func (a *agent) awaitDeath() string {
	a.tb.Helper()
	point := ""
	for a.lines.Scan() {
		switch line := a.lines.Text(); {
		case strings.HasPrefix(line, "dies "):
			point = strings.TrimPrefix(line, "dies ")
		case strings.HasPrefix(line, "done"):
			return ""
		default:
			require.NotContains(a.tb, line, "error:")
		}
	}
	_ = a.cmd.Wait() // fails because the agent was killed
	require.NotEmpty(a.tb, point, "the agent exited unexpectedly")
	return point
}

// requireNoTools checks that no tool started by a killed agent is still running on the data
// directory.
func (n *node) requireNoTools() {
	n.tb.Helper()
	names, err := os.ReadDir("/proc")
	require.NoError(n.tb, err)
	for _, name := range names {
		if _, err := strconv.Atoi(name.Name()); err != nil {
			continue
		}
		line, err := os.ReadFile(filepath.Join("/proc", name.Name(), "cmdline"))
		if err != nil || !strings.Contains(string(line), n.cfg.DataDir) {
			continue
		}
		program := filepath.Base(strings.SplitN(string(line), "\x00", 2)[0])
		require.NotContains(n.tb, []string{"pg_rewind", "pg_basebackup", "initdb"}, program)
	}
}

// keepWAL makes a server retain all WAL. Tests need that because every clone switches the source to
// a new segment.
func keepWAL(cfg *pgctl.Config) { cfg.Parameters["wal_keep_size"] = "8GB" }

func TestAgentKilledInInit(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	forEachRunner(t, false, func(t *testing.T, by runnerKind) {
		a := newNode(t, "a")
		a.useRunner(by)
		killTest{n: a, by: by, agentJob: agentJob{Work: "init"}, finish: func() {
			if disk, err := a.OnDisk(a.ctx()); err != nil {
				require.True(t, errors.Is(err, pg.ErrNoData) || errors.Is(err, pg.ErrIncompleteCopy), err.Error())
				require.Error(t, a.StartStandby(a.ctx(), pg.Upstream{}), "incomplete data must not be started")
				require.NoError(t, a.Init(a.ctx()))
			} else {
				require.True(t, disk.Clean)
			}
			a.lead(pg.SyncSetting{})
			require.Equal(t, "1", a.sql("SELECT count(*) FROM pg_roles WHERE rolreplication AND rolname = 'replicator'"))
		}}.run(t)
	})
}

func TestAgentKilledInStartAndStop(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, true, func(t *testing.T, by runnerKind) {
		a := newPrimary(t, "a")
		a.useRunner(by)
		lead := func() {
			if a.status().Role != pg.RolePrimary {
				if a.status().Process == pg.ProcessStarting {
					require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
				}
				a.lead(anyOf(1, "b"))
			}
			require.NoError(t, a.OpenGate(a.ctx()))
			status := a.status()
			require.True(t, status.GateOpen)
			require.True(t, status.Sync.Equal(anyOf(1, "b")))
		}
		killTest{n: a, by: by, agentJob: agentJob{Work: "lead"}, finish: lead}.run(t)
		a.lead(anyOf(1, "b"))
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		require.NoError(t, os.RemoveAll(filepath.Dir(a.cfg.DataDir)+"/image"))
		by.first = 1 // a stop has only a few boundaries
		killTest{n: a, by: by, agentJob: agentJob{Work: "stop"}, before: func() { a.lead(anyOf(1, "b")) }, finish: func() {
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			disk, err := a.OnDisk(a.ctx())
			require.NoError(t, err)
			require.True(t, disk.Clean)
		}}.run(t)
	})
}

func TestAgentKilledInFenceAndFollow(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, true, func(t *testing.T, by runnerKind) {
		a := newPrimary(t, "a")
		b := newStandby(t, "b", a)
		b.useRunner(by)
		follow := func() { require.NoError(t, b.StartStandby(b.ctx(), a.up("b"))) }
		killTest{n: b, by: by, agentJob: agentJob{Work: "fence"}, before: func() {
			follow()
			b.awaitStreaming(a)
		}, finish: func() {
			require.NoError(t, b.Fence(b.ctx()))
			_, err := b.Position(b.ctx())
			require.NoError(t, err)
		}}.run(t)
		require.NoError(t, os.RemoveAll(filepath.Dir(b.cfg.DataDir)+"/image"))
		killTest{n: b, by: by, agentJob: agentJob{Work: "follow", Up: a.up("b")}, before: func() { require.NoError(t, b.Fence(b.ctx())) }, finish: func() {
			follow()
			b.awaitStreaming(a)
		}}.run(t)
	})
}

func TestAgentKilledInPromote(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, true, func(t *testing.T, by runnerKind) {
		a := newPrimary(t, "a")
		b := newStandby(t, "b", a)
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		b.useRunner(by)
		killTest{n: b, by: by, agentJob: agentJob{Work: "promote", Next: 4}, before: func() { require.NoError(t, b.Fence(b.ctx())) }, finish: func() {
			require.NoError(t, setDeadlineIfGuarded(b.ctx(), b.Controller, b.cfg))
			b.await("the promotion completes", func() bool {
				promotion, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
				if errors.Is(err, pg.ErrNotFenced) || errors.Is(err, pg.ErrNotRunning) {
					require.NoError(t, b.Fence(b.ctx()))
				}
				return err == nil && promotion.Timeline == 4
			})
			require.Equal(t, pg.Timeline(4), b.status().Timeline)
			require.NoFileExists(t, filepath.Join(b.cfg.StateDir, "placeholders.json"))
		}}.run(t)
	})
}

// requireOldOrNew starts a standby after a possibly interrupted copy. Either the start must be
// refused, or the standby must have exactly the old rows or exactly the new rows.
func (n *node) requireOldOrNew(source *node, old, made string) {
	n.tb.Helper()
	err := n.StartStandby(n.ctx(), source.up(n.name))
	if err != nil {
		require.True(n.tb, errors.Is(err, pg.ErrNoData) || errors.Is(err, pg.ErrIncompleteCopy), err.Error())
		return
	}
	require.Contains(n.tb, []string{old, made}, n.sql("SELECT count(*) FROM t"))
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
}

// rejoin recovers from an interrupted rewind or clone as the next agent would.
func (n *node) rejoin(source *node) {
	n.tb.Helper()
	_, err := n.Rewind(n.ctx(), source.up(n.name))
	if errors.Is(err, pg.ErrIncompleteCopy) || errors.Is(err, pg.ErrRewindImpossible) {
		_, err = n.Clone(n.ctx(), source.up(n.name))
	}
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.StartStandby(n.ctx(), source.up(n.name)))
	n.awaitStreaming(source)
	require.Equal(n.tb, "1", n.sql("SELECT count(*) FROM t"))
	for _, left := range []string{n.cfg.DataDir + ".new", n.cfg.DataDir + ".old", filepath.Join(n.cfg.StateDir, "unfinished.json"), filepath.Join(n.cfg.StateDir, "clone.json")} {
		require.NoFileExists(n.tb, left)
		require.NoDirExists(n.tb, left)
	}
}

func TestAgentKilledInRewind(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, false, func(t *testing.T, by runnerKind) { killedInCopy(t, by, "rewind") })
}

func TestAgentKilledInClone(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, false, func(t *testing.T, by runnerKind) { killedInCopy(t, by, "clone") })
}

// TestAgentKilledInCloneBeside verifies that the old data stays recoverable until the caller
// discards it. After a crash, the next agent restores the old data and starts over.
func TestAgentKilledInCloneBeside(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, false, func(t *testing.T, by runnerKind) {
		a, b := diverge(t, keepWAL)
		a.useRunner(by)
		again := func() {
			_, err := a.OnDisk(a.ctx())
			require.NoError(t, err, "complete data must exist at all times")
			require.NoError(t, a.TakeBack(a.ctx()))
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
			require.Equal(t, "1000", a.sql("SELECT count(*) FROM t"))
			_, err = a.CloneBeside(a.ctx(), b.up("a"))
			require.NoError(t, err)
			a.commitCopy(b)
		}
		killTest{n: a, by: by, agentJob: agentJob{Work: "beside", Up: b.up("a")}, finish: again}.run(t)
		require.NoError(t, os.RemoveAll(filepath.Dir(a.cfg.DataDir)+"/image"))

		_, err := a.CloneBeside(a.ctx(), b.up("a"))
		require.NoError(t, err)
		killTest{n: a, by: by, agentJob: agentJob{Work: "give-up"}, finish: func() { a.commitCopy(b) }}.run(t)
	})
}

func TestAgentKilledInTakeBack(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, false, func(t *testing.T, by runnerKind) {
		a, b := diverge(t, keepWAL)
		a.useRunner(by)
		_, err := a.CloneBeside(a.ctx(), b.up("a"))
		require.NoError(t, err)
		by.first = 1
		killTest{n: a, by: by, agentJob: agentJob{Work: "take-back"}, finish: func() {
			require.NoError(t, a.TakeBack(a.ctx()))
			a.requireNothingKept()
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
			require.Equal(t, "1000", a.sql("SELECT count(*) FROM t"))
		}}.run(t)
	})
}

// commitCopy makes the new copy replicate from the source, and then discards the retained old data.
func (n *node) commitCopy(source *node) {
	n.tb.Helper()
	require.NoError(n.tb, n.StartStandby(n.ctx(), source.up(n.name)))
	n.awaitStreaming(source)
	require.NoError(n.tb, n.GiveUp(n.ctx()))
	require.Equal(n.tb, "1", n.sql("SELECT count(*) FROM t"))
	n.requireNothingKept()
}

func (n *node) requireNothingKept() {
	n.tb.Helper()
	for _, left := range []string{n.cfg.DataDir + ".new", n.cfg.DataDir + ".old"} {
		require.NoDirExists(n.tb, left)
	}
	require.NoFileExists(n.tb, filepath.Join(n.cfg.StateDir, "clone.json"))
}

func killedInCopy(t *testing.T, by runnerKind, work string) {
	t.Helper()
	a, b := diverge(t, keepWAL)
	a.useRunner(by)
	killTest{n: a, by: by, agentJob: agentJob{Work: work, Up: b.up("a")}, finish: func() {
		a.requireOldOrNew(b, "1000", "1")
		a.rejoin(b)
	}}.run(t)
}

// TestAgentKilledWhileToolRuns verifies that a tool that is working on the data dies with its
// agent, before the next controller can start.
func TestAgentKilledWhileToolRuns(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a, b := diverge(t, keepWAL)
	b.sql("CREATE TABLE big AS SELECT generate_series(1, 300000) i")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	start := a.image()
	for _, work := range []string{"rewind", "clone"} {
		for _, pause := range []time.Duration{20 * time.Millisecond, 60 * time.Millisecond, 150 * time.Millisecond} {
			start.restore()
			agent := a.startAgent(agentJob{Work: work, Up: b.up("a"), KillRun: pause})
			t.Logf("%s: killed %s after a tool was started: %q", work, pause, agent.awaitDeath())
			agent.kill()
			a.open()
			a.requireNoTools()
			a.requireOldOrNew(b, "1000", "1")
			a.rejoin(b)
			require.Equal(t, "300000", a.sql("SELECT count(*) FROM big"))
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			require.NoError(t, a.Close())
		}
	}
	start.restore()
}

// TestOrphanedToolChildrenAreKilled covers a tool's child that outlives both the tool and the agent
// and still holds the lock. The next controller must kill the child, but not while the agent that
// started the tool is alive.
func TestOrphanedToolChildrenAreKilled(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b", func(cfg *pgctl.Config) {
		cfg.CloneCommand = []string{"sh", "-c", "setsid sleep 3600 & echo $! > {dir}/pid; wait"}
	})
	agent := b.startAgent(agentJob{Work: "clone", Up: a.up("b")})
	note := filepath.Join(b.cfg.DataDir+".new", "pid")
	var pid int
	b.await("the clone starts", func() bool {
		text, err := os.ReadFile(note)
		if err == nil && strings.HasSuffix(string(text), "\n") {
			pid = atoi(t, string(text))
		}
		return pid != 0
	})
	// A killed process remains as a zombie until it is reaped, and a signal can still be sent to it.
	hasExited := func() bool {
		state, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
		return err != nil || strings.Contains(string(state), ") Z ")
	}
	_, err := pgctl.New(b.cfg)
	require.ErrorContains(t, err, "another controller")
	require.False(t, hasExited(), "the process must survive while its agent is alive")
	agent.kill()
	b.open()
	b.await("the orphan exits", hasExited)
}
