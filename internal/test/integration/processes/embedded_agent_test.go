package processes_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestEmbeddedAgent runs examples/policy as the agent of a cluster created by `pghad init`, without
// the pghad-guard binary. When the primary's agent is killed, its guard must stop PostgreSQL, and
// the failover must wait for the example's policy.
func TestEmbeddedAgent(t *testing.T) {
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	dir := testbed.Dir(t)
	agent, freeze := filepath.Join(dir, "policy"), filepath.Join(dir, "freeze")
	output, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", agent, "github.com/pghad/pghad/examples/policy").CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.NoError(t, testbed.BuildModules(t.Context(), filepath.Join(dir, "modules")))
	t.Setenv("FREEZE_FILE", freeze)
	// The failover in this test follows the expiry of the lease. Fast failover would only replace a
	// primary that a busy host delays.
	c := newInitClusterOf(t, "127.77.48", agent, "PGHAD_TIMING_SILENCE=0s")
	c.sql("INSERT INTO t VALUES (2)")
	const address = "SELECT current_setting('listen_addresses')"
	before := c.sql(address)
	require.Contains(t, before, "127.77.48.1", "n1 must be the primary")

	require.NoError(t, os.WriteFile(freeze, nil, 0o600))
	require.Error(t, c.Signal(syscall.SIGKILL, "n1"))
	c.until("the guard to stop the old primary", func() error {
		pid, err := process.Running(c.Data("n1"))
		if err == nil && pid != 0 {
			err = fmt.Errorf("process %d is still running", pid)
		}
		return err
	})
	c.until("the policy to block the failover", func() error {
		why, err := c.Run("n2", "why")
		if !strings.Contains(why+fmt.Sprint(err), "change freeze") {
			return errors.Join(err, errors.New(why))
		}
		return nil
	})
	_, err = c.Run("n1", psql(address)...)
	require.Error(t, err, "there must be no primary during the freeze")

	require.NoError(t, os.Remove(freeze))
	c.await("SELECT count(*) FROM t", "2")
	c.sql("INSERT INTO t VALUES (3)")
	require.NotEqual(t, before, c.sql(address))
	pid, err := process.Running(c.Data("n1"))
	require.NoError(t, err)
	require.Zero(t, pid, "the old primary must not be running")

	c.Agent = c.Binary // pghad can take the place of an embedded agent
	c.startAll("n1")
}
