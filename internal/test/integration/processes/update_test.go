package processes_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestRestartAfterUpdate replaces a preloaded library and one that depends on it, as a package does with
// postgres and plpgsql.so.
func TestRestartAfterUpdate(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	dir := testbed.Dir(t)
	libDir, err := exec.CommandContext(t.Context(), filepath.Join(testbed.NeedPostgres(t), "pg_config"), "--pkglibdir").Output()
	require.NoError(t, err)
	// The libraries need no headers, because PostgreSQL finds the magic block in the one that they link to.
	install := func(name, source string) string {
		path := filepath.Join(dir, name+".so")
		compile := exec.CommandContext(t.Context(), "cc", "-shared", "-fPIC", "-o", path+".new", "-Wl,--no-as-needed",
			filepath.Join(strings.TrimSpace(string(libDir)), "dict_snowball.so"), "-xc", "-")
		compile.Stdin = strings.NewReader(source)
		output, err := compile.CombinedOutput()
		require.NoError(t, err, "%s", output)
		require.NoError(t, os.Rename(path+".new", path))
		return path
	}
	function := func(symbol string) string {
		return "extern long " + symbol + "; const int *pg_finfo_f(void) { static const int api = 1; return &api; } long f(void) { return " + symbol + "; }"
	}
	preloaded := install("preloaded", "long first = 1;")
	c := startAs(t, testbed.ClusterConfig{Parameters: map[string]string{"shared_preload_libraries": preloaded}}, testbed.StoreEtcd, 3)
	c.superuser("a", "CREATE FUNCTION f() RETURNS int LANGUAGE c AS '"+install("function", function("first"))+"'")
	run := func(command string, args ...string) string {
		output, err := c.Command(c.waitCtx(), command, args...)
		require.NoError(t, err)
		return output
	}
	requireNoRestart := func() {
		const settledAndCheckedAgain = 20 * time.Second
		time.Sleep(settledAndCheckedAgain)
		c.requireNotRestarted(c.Servers()...)
	}
	faulty := func(want int) func(stored.Cluster) bool {
		return func(now stored.Cluster) bool {
			return want == len(slices.DeleteFunc(now.Members, func(h stored.Host) bool { return h.Value.Fitness.LoadProblem == "" }))
		}
	}

	install("function", function("second"))
	install("preloaded", "extern long missing; long second = 2; long get(void) { return missing; }")
	c.awaitRecords("the failure on every node", faulty(3))
	list := run("list", "-o", "json")
	require.Contains(t, list, `"replaced_binaries"`)
	require.Contains(t, list, `"healthy": false`)
	t.Log("the new binaries would not start")
	requireNoRestart()

	t.Log("the setting is off")
	run("edit-config", "--yes", "--wait", "--set", "postgres.restart_after_update=false")
	install("preloaded", "long second = 2;")
	requireNoRestart()

	run("edit-config", "--yes", "--set", "postgres.restart_after_update=true")
	c.awaitRecords("the restarts", faulty(0))
	c.awaitHealthy("a")
	started := map[string]string{}
	for _, name := range c.Servers() {
		rows, err := c.Query(c.waitCtx(), name, "SELECT extract(epoch FROM pg_postmaster_start_time()) WHERE f() = 2")
		require.NoError(t, err)
		started[name] = rows[0]
	}
	require.Greater(t, started["a"], max(started["b"], started["c"]), "the replicas restart first")
	require.NotContains(t, run("list", "-o", "json"), `"replaced_binaries"`)
	c.check("a")
}
