package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func needPIDNamespaces(t *testing.T) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--mount-proc", "true").CombinedOutput(); err != nil {
		testbed.Skipf(t, "creating a PID namespace requires root and unshare: %v: %s", err, out)
	}
}

// asServerUser returns the command that runs a node's server in the foreground.
func asServerUser(cfg *pgctl.Config) []string {
	return []string{
		"setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", filepath.Join(cfg.BinDir, "postgres"), "-D", cfg.DataDir,
	}
}

// TestServerInNestedPIDNamespaceIsRefused starts the server as a container runtime on the agent's host
// does. The stop command does nothing, like one that cannot find the server.
func TestServerInNestedPIDNamespaceIsRefused(t *testing.T) {
	t.Parallel()
	needPIDNamespaces(t)
	for name, launcher := range map[string][]string{"foreground": {"setsid", "--wait"}, "background": {"setsid", "--fork"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newNode(t, "a", func(cfg *pgctl.Config) {
				start := slices.Concat(launcher, []string{"unshare", "--pid", "--fork", "--mount-proc"}, asServerUser(cfg))
				cfg.Commands = &pgctl.Commands{Start: start, Stop: []string{"true"}, Timeout: testTimeout / 3}
			})
			a.initialize()
			err := a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{})
			require.ErrorIs(t, err, pg.ErrUnsupported)
			require.ErrorContains(t, err, "PID namespace")
			a.await("the server exits", func() bool {
				left, err := process.List(a.cfg.DataDir)
				require.NoError(t, err)
				return len(left) == 0
			})
		})
	}
}

// outerDirVariable names the directory through which the test below asks its parent to run the server.
const outerDirVariable = "PGCTL_TEST_OUTER_DIR"

// TestServerOutsidePIDNamespaceIsRefused runs the controller in a namespace from which the server is
// invisible, as in a sidecar container. A shell outside executes its start and stop commands.
func TestServerOutsidePIDNamespaceIsRefused(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if dir := os.Getenv(outerDirVariable); dir != "" {
		a := newNode(t, "a", func(cfg *pgctl.Config) {
			ctl := "runuser -u postgres -- " + filepath.Join(cfg.BinDir, "pg_ctl") + " -D " + cfg.DataDir
			outside := func(arguments string) []string {
				return []string{"sh", "-c", "echo '" + ctl + arguments + "' > " + dir + "/request; read -r _ < " + dir + "/done"}
			}
			cfg.Commands = &pgctl.Commands{Start: outside(" -l /dev/null start"), Stop: outside(" stop"), Timeout: testTimeout / 3}
		})
		a.initialize()
		err := a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{})
		require.ErrorIs(t, err, pg.ErrUnsupported)
		require.ErrorContains(t, err, "PID namespace")
		require.NoFileExists(t, filepath.Join(a.cfg.DataDir, "postmaster.pid"), "the stop command must have been run")
		return
	}
	needPostgres(t)
	needPIDNamespaces(t)
	dir := t.TempDir()
	for _, name := range []string{"request", "done"} {
		require.NoError(t, syscall.Mkfifo(filepath.Join(dir, name), 0o600))
	}
	service := exec.CommandContext(t.Context(), "sh", "-c", `cd /; while read -r line < "$0/request"; do $line; echo > "$0/done"; done`, dir)
	require.NoError(t, service.Start())
	t.Cleanup(func() { _ = service.Wait() }) // the context has killed it

	self, err := os.Executable()
	require.NoError(t, err)
	inner := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--mount-proc", self, "-test.v", "-test.run", "^"+t.Name()+"$")
	inner.Env = append(os.Environ(), outerDirVariable+"="+dir)
	out, err := inner.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: "+t.Name())
}
