package agenttest_test

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/agent/agenttest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestEachStepChangesThePrimary(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := agenttest.Start(t)
	if os.Getenv("CRASH") != "" {
		os.Exit(3)
	}
	primary := func() string {
		conn, err := pgx.Connect(t.Context(), c.URL)
		require.NoError(t, err)
		defer conn.Close(t.Context()) //nolint:errcheck // cleanup
		return conn.PgConn().Conn().RemoteAddr().String()
	}
	for _, step := range []func(){func() { c.KillPrimary(); c.Recover() }, c.Switchover} {
		before := primary()
		step()
		require.NotEqual(t, before, primary())
	}
}

// runFailing runs that test in another process.
func runFailing(t *testing.T, env ...string) (output string, status int) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=TestEachStep")
	cmd.Env = append(append(os.Environ(), "PGHAD_EXHAUSTIVE=1"), env...)
	out, err := cmd.CombinedOutput()
	require.Error(t, err)
	return string(out), cmd.ProcessState.ExitCode()
}

func TestWithoutPostgres(t *testing.T) {
	t.Parallel()
	output, _ := runFailing(t, "PGHAD_POSTGRES_BIN="+t.TempDir())
	require.Contains(t, output, "install the PostgreSQL server")
}

func TestCrashLeavesNothing(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	dir := testbed.Dir(t)
	output, status := runFailing(t, "CRASH=1", "TMPDIR="+dir)
	require.Equal(t, 3, status, output)
	require.Eventually(t, func() bool {
		left, err := os.ReadDir(dir)
		return err == nil && len(left) == 0 && len(testbed.Running(dir)) == 0
	}, time.Minute, 100*time.Millisecond)
}
