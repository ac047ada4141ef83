package processes_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/warn"
)

// TestMembership grows a cluster from `pghad init` to five nodes, moves a node, loses two nodes and
// removes them, and then recovers from the loss of a majority. No file is edited.
func TestMembership(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := newSite(t, "127.78.3")
	join := func(node string) {
		s.Join(node, node)
		s.Start(node)
	}
	lose := func(nodes ...string) {
		s.Kill(nodes...)
		for _, node := range nodes {
			require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, node)))
		}
	}
	await := func(nodes, tolerated int, codes ...string) {
		t.Helper()
		s.awaitList("n1", "the expected health", func(v view.View) bool {
			got, _ := warn.Split(v.Health.Warnings)
			return len(v.Nodes) == nodes && v.Health.Tolerated == tolerated && slices.Equal(got, codes)
		})
	}

	s.Start(initNodes...)
	await(3, 1)
	s.sql("CREATE TABLE orders AS SELECT 1 AS id")

	s.Must("n1", "bundle", "n4=127.78.3.4")
	s.Must("n1", "bundle", "n5=127.78.3.5")
	join("n4")
	join("n5")
	await(5, 2)

	s.Must("n1", "bundle", "n4=127.78.3.14")
	s.shutDown("n4")
	join("n4")
	await(5, 2)

	s.Must("n1", "switchover", "--to", "n2", "--yes")
	await(5, 2)
	lose("n2", "n3")
	await(5, 0, "node_down", "node_down", "store_member_down", "store_member_down")
	s.sql("INSERT INTO orders VALUES (2)")
	s.repeat("n1", "remove", "n2", "--yes") // refused until its lease has expired
	s.repeat("n1", "remove", "n3", "--yes")
	s.Must("n1", "remove", "n3", "--yes")
	await(3, 1)

	s.Must("n1", "switchover", "--to", "n4", "--yes")
	await(3, 1)
	lose("n4", "n5")
	_, err := s.Run("n1", "why")
	require.ErrorContains(t, err, "members not running: n4, n5")
	require.NotContains(t, err.Error(), "store repair", "members that are stopped may be intact")
	s.Must("n1", "store", "repair", "--yes")
	s.repeat("n1", "failover", "--allow-data-loss", "--yes")
	s.Must("n1", "bundle", "n4")
	s.Must("n1", "bundle", "n5=127.78.3.15")
	join("n4")
	join("n5")
	await(3, 1)
	require.Equal(t, "3", s.sql("SELECT sum(id) FROM orders"))

	s.Must("n1", "edit-config", "--set", "strict=false", "--yes")
	await(3, 1, "strict_off")
}

// TestReaddress moves all nodes while the cluster is down, and then repeats the commands of a script.
func TestReaddress(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := newSite(t, "127.78.9")
	s.Start(initNodes...)
	s.Must("n1", "wait")
	s.sql("CREATE TABLE orders AS SELECT 1 AS id")
	readdress := []string{"readdress", "n1=127.78.9.11", "n2=127.78.9.12", "n3=127.78.9.13", "-o", "json"}
	reused := append(slices.Clone(readdress), "--reused") // Every loopback address answers.
	refused := func(args ...string) {
		t.Helper()
		_, err := s.Run("n1", args...)
		requireRefused(t, err)
	}
	refused(reused...)
	s.Kill(initNodes...)
	refused(readdress...)
	refused("bundle", "n2=127.78.9.12")

	require.Contains(t, s.Must("n1", reused...), `"changed": true`)
	for _, node := range initNodes {
		s.Join(node, node)
		s.Start(node)
	}
	s.Must("n1", "wait")
	require.Equal(t, "1", s.sql("SELECT sum(id) FROM orders"))
	require.Contains(t, s.Must("n1", readdress...), `"changed": false`)

	require.Contains(t, s.Must("n1", "bundle", "--if-absent", "n2=127.78.9.12", "-o", "json"), `"changed": false`)
	require.Contains(t, s.Must("n1", "bundle", "n4=127.78.9.4", "-o", "json"), `"changed": true`)
	require.Contains(t, s.Must("n1", "bundle", "n4=127.78.9.4", "-o", "json"), `"changed": false`)
	refused("bundle", "n4=127.78.9.5")
}

// TestListAgreesWithCommands reads the state once after each command, without waiting.
func TestListAgreesWithCommands(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := newSite(t, "127.78.10")
	s.Start(initNodes...)
	after := func(command ...string) (v view.View) {
		t.Helper()
		s.Must("n1", "wait")
		require.Contains(t, s.Must("n1", append(command, "-o", "json")...), `"changed": true`)
		require.NoError(t, json.Unmarshal([]byte(s.Must("n1", "list", "-o", "json")), &v))
		for _, node := range v.Nodes {
			require.Empty(t, node.Why, "%v: %s", command, node.Name)
			require.Empty(t, node.Pending, "%v: %s", command, node.Name)
			require.Equal(t, node.Name == v.Leader, node.Role == "primary", "%v: %s", command, node.Name)
		}
		return v
	}
	s.Must("n1", "wait")
	s.Must("n1", "edit-config", "--pg", "max_files_per_process=900", "--yes", "--wait")
	after("restart", "--pending", "--yes")
	require.Contains(t, s.Must("n1", "restart", "--pending", "--yes", "-o", "json"), `"changed": false`)
	require.Equal(t, "n2", after("switchover", "--to", "n2", "--yes").Leader)
	after("reinit", "n3", "--yes")

	file, err := os.OpenFile(s.File("n3"), os.O_APPEND|os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteString("tags: {nofailover: true}\n")
	require.NoError(t, errors.Join(err, file.Close()))
	require.True(t, after("reload", "n3").Nodes[2].NoFailover)

	s.Must("n1", "maintenance", "enable", "--wait")
	s.Must("n1", "maintenance", "disable", "--wait")
	require.NotContains(t, s.Must("n1", "list"), "maintenance")
}
