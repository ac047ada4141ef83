package pgctl_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// missingModule asks for the module on a host that lacks it.
func missingModule(cfg *pgctl.Config) {
	cfg.NoCommitModule = false
	cfg.CommitModule = []string{"/nonexistent/pghad_hold.so", os.DevNull + "/pghad_hold.so", "$libdir/missing"}
}

// reopenWith opens the node's controller again with another configuration.
func (n *node) reopenWith(edit func(*pgctl.Config)) {
	n.tb.Helper()
	require.NoError(n.tb, n.Close())
	edit(&n.cfg)
	n.open()
}

func TestNewClusterRequiresTheModule(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a", missingModule)
	require.ErrorIs(t, pgctl.Inspect(a.cfg).CheckInit(), pg.ErrUnsupported)
	err := a.Init(a.ctx())
	require.ErrorIs(t, err, pg.ErrUnsupported)
	require.ErrorContains(t, err, "pg/module/install "+a.cfg.BinDir)
	require.ErrorContains(t, err, "NoCommitModule")
	require.NoDirExists(t, a.cfg.DataDir)

	broken := filepath.Join(filepath.Dir(a.cfg.DataDir), "pghad_hold.so")
	require.NoError(t, os.WriteFile(broken, []byte("not a library"), 0o644))
	a.reopenWith(func(cfg *pgctl.Config) { cfg.CommitModule = []string{broken} })
	require.ErrorContains(t, a.Init(a.ctx()), broken)

	a.reopenWith(withModule(t))
	require.NoError(t, a.Init(a.ctx()))
}

func TestAdoptionRequiresTheModule(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	former := newPrimary(t, "former")
	a := newNode(t, "a", missingModule, func(cfg *pgctl.Config) { cfg.DataDir = former.cfg.DataDir })
	require.ErrorIs(t, pgctl.Inspect(a.cfg).CheckTakeOver(""), pg.ErrUnsupported)
	require.ErrorIs(t, a.TakeOver(a.ctx(), ""), pg.ErrUnsupported)
	require.Equal(t, pg.HealthAlive, former.status().Health, "a refusal must not stop the server")
	require.NoError(t, former.Stop(former.ctx(), pg.StopFast))
	a.reopenWith(missingModule) // The first controller may not have noticed the exit yet.
	require.ErrorIs(t, a.Adopt(a.ctx(), ""), pg.ErrUnsupported)
}

func TestExistingServerGetsTheModuleAtItsNextStart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.Empty(t, a.status().Pending)
	newStandby(t, "joins an unprotected cluster", a, missingModule, func(cfg *pgctl.Config) { cfg.Name = "c" })

	restart := func() {
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	}
	a.reopenWith(missingModule)
	restart()
	require.Equal(t, []string{"pghad_hold"}, a.status().Pending)
	a.reopenWith(withModule(t))
	restart()
	require.True(t, a.status().ProtectsCommits)
	require.Empty(t, a.status().Pending)

	d := newNode(t, "d", missingModule)
	require.ErrorIs(t, pgctl.Inspect(d.cfg).CheckUpstream(d.ctx(), a.up("d")), pg.ErrUnsupported)
	_, err := d.Clone(d.ctx(), a.up("d"))
	require.ErrorIs(t, err, pg.ErrUnsupported, "a new node must not weaken a protected cluster")
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	b.reopenWith(missingModule)
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err, "an existing node can still be re-cloned")
}

// TestServiceLoadsTheModule also covers libraries that only the service's own file names.
func TestServiceLoadsTheModule(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t), byCommands(t), func(cfg *pgctl.Config) {
		file := filepath.Join(filepath.Dir(cfg.DataDir), "service.conf")
		text := "shared_preload_libraries = auto_explain\ninclude '" + cfg.DataDir + "/postgresql.conf'\n"
		require.NoError(t, os.WriteFile(file, []byte(text), 0o644))
		cfg.Commands.Start[2] += " -o --config_file=" + file
	})
	loaded := func(library string) bool {
		return a.sql("SELECT count(*) > 0 FROM pg_settings WHERE name LIKE '"+library+".%'") == "t"
	}
	restart := func() {
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
		require.NoError(t, a.OpenGate(a.ctx()))
	}
	require.True(t, a.status().ProtectsCommits)
	require.True(t, loaded("auto_explain"))
	require.Empty(t, a.status().Pending)

	a.sql("ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements")
	restart()
	require.True(t, a.status().ProtectsCommits)
	require.True(t, loaded("pg_stat_statements"))
	require.Empty(t, a.status().Pending)

	a.reopenWith(missingModule)
	restart()
	require.Equal(t, "pg_stat_statements", a.sql("SHOW shared_preload_libraries"))
}

func TestGuardIsTheDefault(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a", func(cfg *pgctl.Config) { cfg.NoGuard = false })
	a.initialize()
	require.ErrorIs(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrNoWarrant)
	require.NoError(t, leadGuarded(a.ctx(), a.Controller, agentJob{}))
	require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(0)))
	a.await("the guard to stop the server", func() bool { return a.status().Ended() })
}

func TestNewClusterRequiresAWorkingGuard(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", func(cfg *pgctl.Config) {
		cfg.NoGuard = false
		cfg.SocketDir = cfg.StateDir
		cfg.StateDir += "-" + longName
	})
	require.ErrorIs(t, a.Init(a.ctx()), pg.ErrUnsupported)
	a.reopenWith(func(cfg *pgctl.Config) { cfg.NoGuard = true })
	require.NoError(t, a.Init(a.ctx()))
	a.reopenWith(func(cfg *pgctl.Config) { cfg.NoGuard = false })
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), "an existing server must still start")
}

// guardPID returns the process ID of the node's guard, or zero if it has none.
func (n *node) guardPID() int {
	pid, _ := guard.Holder(n.ctx(), process.GuardSocket(n.cfg.StateDir))
	return pid
}

func TestGuardStopsAService(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, stop := range map[string]string{"stop command works": "", "stop command hangs": "sleep 600"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a", byCommands(t)) // as under an earlier release
			pid := a.status().Postgres
			a.reopenWith(underGuard(t))
			if stop != "" {
				a.reopenWith(func(cfg *pgctl.Config) {
					cfg.Commands.Stop[2] = strings.Replace(cfg.Commands.Stop[2], "exec ", stop+"; exec ", 1)
					cfg.Commands.Timeout = 3 * time.Second
				})
			}
			require.Equal(t, pid, a.status().Postgres)
			require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Hour)))

			first := a.guardPID()
			require.NoError(t, syscall.Kill(first, syscall.SIGKILL))
			a.await("another guard", func() bool { return !slices.Contains([]int{0, first}, a.guardPID()) })
			require.Equal(t, pid, a.status().Postgres)

			require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(time.Second)))
			require.NoError(t, a.Close())
			a.await("the guard to exit", func() bool { return a.guardPID() == 0 })
			left, err := process.List(a.cfg.DataDir)
			require.NoError(t, err)
			require.Empty(t, left)
			require.Equal(t, "start\nstop\n", a.commandLog())

			a.open()
			require.NoError(t, leadGuarded(a.ctx(), a.Controller, agentJob{}))
			require.NotZero(t, a.guardPID())
			require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
		})
	}
}

// TestTerminatedGuardOfAService covers a service manager that stops all processes of the agent's unit.
func TestTerminatedGuardOfAService(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", byCommands(t), underGuard(t))
	a.initialize()
	require.NoError(t, leadGuarded(a.ctx(), a.Controller, agentJob{}))
	terminate := func(left time.Duration) pg.Status {
		require.NoError(t, a.SetDeadline(a.ctx(), fixedDuration(left)))
		require.NoError(t, a.Close())
		require.NoError(t, syscall.Kill(a.guardPID(), syscall.SIGTERM))
		a.await("the guard to exit", func() bool { return a.guardPID() == 0 })
		a.open()
		return a.status()
	}
	require.True(t, terminate(365*24*time.Hour).IsPrimary(), "maintenance mode leaves the server running")
	require.True(t, terminate(time.Hour).Ended())
}
