package processes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestMembership grows a cluster from `pghad init` to five nodes, moves a node, loses two nodes and
// removes them, and then recovers from the loss of a majority. No file is edited.
func TestMembership(t *testing.T) {
	prove.Only(t, "clusters")
	t.Parallel()
	testbed.NeedPostgres(t)
	binary := program(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	s := site{t: t, dir: testbed.Dir(t), binary: binary, account: account}
	slots <- struct{}{}
	defer func() { <-slots }()
	t.Cleanup(func() { require.NoError(t, testbed.Machine{Dir: s.dir}.Kill(context.WithoutCancel(t.Context()))) })

	agents := map[string]*exec.Cmd{}
	data := func(node string) string {
		if err := account.MakeDir(filepath.Join(s.dir, node)); !errors.Is(err, os.ErrExist) {
			require.NoError(t, err)
		}
		return "--data-dir=" + filepath.Join(s.dir, node, "data")
	}
	join := func(node string) {
		s.must(node, "join", node+".bundle", data(node))
		require.NoError(t, os.Remove(filepath.Join(s.dir, node+".bundle")))
		agents[node] = s.start(node)
	}
	lose := func(nodes ...string) {
		for _, node := range nodes { // first, so that none of them takes part in an election
			require.NoError(t, agents[node].Process.Kill())
		}
		for _, node := range nodes {
			_ = agents[node].Wait() // It reports the signal.
			require.NoError(t, testbed.Machine{Dir: filepath.Join(s.dir, node)}.Kill(t.Context()))
			require.NoError(t, os.RemoveAll(filepath.Join(s.dir, node)))
		}
	}
	await := func(nodes, tolerated int, codes ...string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
		defer cancel()
		require.NoError(t, testbed.Until(ctx, 5*pollInterval, "the expected health", func(context.Context) error {
			var view clusterview.View
			out, err := s.run("n1", "list", "-o", "json")
			if err == nil {
				err = json.Unmarshal([]byte(out), &view)
			}
			var got []string
			for _, warning := range view.Health.Warnings {
				got = append(got, warning.Code)
			}
			if err == nil && (len(view.Nodes) != nodes || view.Health.Tolerated != tolerated || fmt.Sprint(got) != fmt.Sprint(codes)) {
				err = fmt.Errorf("unexpected state: %s", out)
			}
			return err
		}))
	}
	// afterExpiry repeats a command that is refused until the leases of the lost nodes have expired.
	afterExpiry := func(args ...string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		require.NoError(t, testbed.Until(ctx, 5*pollInterval, "pghad "+args[0], func(context.Context) error {
			_, err := s.run("n1", args...)
			return err
		}))
	}
	sql := func(statement string) string { return s.must("n1", "psql", "--", "-U", "postgres", "-XAtc", statement) }

	s.must("n1", "init", "--cluster", "orders", "--nodes", "n1=127.78.0.1,n2=127.78.0.2,n3=127.78.0.3", data("n1"))
	agents["n1"] = s.start("n1")
	join("n2")
	join("n3")
	await(3, 1)
	sql("CREATE TABLE orders AS SELECT 1 AS id")

	s.must("n1", "bundle", "n4=127.78.0.4")
	s.must("n1", "bundle", "n5=127.78.0.5")
	join("n4")
	join("n5")
	await(5, 2)

	s.must("n1", "bundle", "n4=127.78.0.14")
	require.NoError(t, agents["n4"].Process.Signal(syscall.SIGTERM))
	require.NoError(t, agents["n4"].Wait())
	join("n4")
	await(5, 2)

	s.must("n1", "switchover", "--to", "n2", "--yes")
	await(5, 2)
	lose("n2", "n3")
	await(5, 0, "node_down", "node_down", "store_member_down", "store_member_down")
	sql("INSERT INTO orders VALUES (2)")
	afterExpiry("remove", "n2", "--yes")
	afterExpiry("remove", "n3", "--yes")
	s.must("n1", "remove", "n3", "--yes")
	await(3, 1)

	if _, err := s.run("n1", "switchover", "--to", "n4", "--yes"); err != nil {
		s.must("n1", "switchover", "--to", "n5", "--yes") // n4 is the leader already.
	}
	await(3, 1)
	lose("n4", "n5")
	_, err = s.run("n1", "why")
	require.ErrorContains(t, err, "members not running: n4, n5")
	require.NotContains(t, err.Error(), "store repair", "members that are stopped may be intact")
	repair := exec.Command(binary, "store", "repair", "--yes", "-c", s.file("n1"))
	repair.Env = testbed.AgentEnv()
	out, err := repair.CombinedOutput()
	require.NoError(t, err, "%s", out)
	afterExpiry("failover", "--allow-data-loss", "--yes")
	s.must("n1", "bundle", "n4")
	s.must("n1", "bundle", "n5=127.78.0.15")
	join("n4")
	join("n5")
	await(3, 1)
	require.Equal(t, "3", sql("SELECT sum(id) FROM orders"))

	s.must("n1", "edit-config", "--set", "strict=false", "--yes")
	await(3, 1, "strict_off")
}
