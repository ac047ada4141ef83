package processes_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

func (c *cluster) makeDir(path string) error {
	account, err := testbed.ServerAccount()
	if err != nil {
		return err
	}
	return account.MakeDir(path)
}

func (c *cluster) replicationPassword() string {
	var settings struct {
		Postgres struct {
			Replication struct{ Password string }
		}
	}
	c.readConfig("a", &settings)
	return settings.Postgres.Replication.Password
}

func (c *cluster) readConfig(name string, into any) {
	c.t.Helper()
	text, err := os.ReadFile(c.configFile(name))
	require.NoError(c.t, err)
	require.NoError(c.t, yaml.Unmarshal(text, into))
}

// configureAll merges YAML into the configuration of each node and restarts pghad.
func (c *cluster) configureAll(added string) {
	c.t.Helper()
	var more map[string]any
	require.NoError(c.t, yaml.Unmarshal([]byte(added), &more))
	for _, name := range []string{"c", "b", "a"} {
		var settings map[string]any
		c.readConfig(name, &settings)
		for key, value := range more {
			if settings[key] == nil {
				settings[key] = value
				continue
			}
			old, isMap := settings[key].(map[string]any)
			added, alsoMap := value.(map[string]any)
			require.True(c.t, isMap && alsoMap, key)
			maps.Copy(old, added)
		}
		text, err := yaml.Dump(settings)
		require.NoError(c.t, err)
		require.NoError(c.t, os.WriteFile(c.configFile(name), text, 0o600))
		require.NoError(c.t, c.StopAgent(c.waitCtx(), name))
		require.NoError(c.t, c.StartNode(name))
		c.awaitHealthy("")
	}
}

// TestPointInTimeRecovery uses an external store and a backup taken from a replica.
// The cluster is restored to a time that is too early, then to a later time, then back to its original data with
// --undo, and finally to the later time again.
func TestPointInTimeRecovery(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startAs(t, testbed.ClusterConfig{}, "etcd", 3)
	dir := filepath.Join(testbed.Dir(t), "backup")
	require.NoError(t, c.makeDir(dir))
	c.configureAll(strings.ReplaceAll(`postgres: {archive: {command: "test ! -f DIR/%f && cp %p DIR/%f"}}
backup: {command: [/bin/cp, -a, DIR/base/., "{dir}"], restore_command: "cp DIR/%f %p"}`, "DIR", dir))
	leader := c.awaitHealthy("")
	c.superuser(leader, "CREATE TABLE paid AS SELECT 1 AS i")
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	replica := c.Addresses()[slices.Index(c.Names(), c.other(leader))]
	output, err := account.Command(testbed.NeedPostgres(t)+"/pg_basebackup", "-D", dir+"/base", "-c", "fast", "-X", "none",
		"-d", "postgres://replicator:"+c.replicationPassword()+"@"+replica).CombinedOutput()
	require.NoError(t, err, "%s", output)

	now := func() string {
		rows, err := c.Query(c.waitCtx(), leader, "SELECT clock_timestamp()")
		require.NoError(t, err)
		return rows[0]
	}
	c.superuser(leader, "INSERT INTO paid VALUES (2)")
	early := now()
	c.superuser(leader, "INSERT INTO paid VALUES (4)")
	late := now()
	c.superuser(leader, "INSERT INTO paid VALUES (8)")
	c.stopWriters()

	others := c.others(leader)
	restore := func(arguments, sum string) {
		c.stopInOrder(append(others, leader)...)
		c.pghadOn(leader, "restore", "--yes", arguments)
		c.startInOrder(append([]string{leader}, others...)...)
		require.Equal(t, leader, c.awaitHealthy(leader))
		for _, name := range c.Names() {
			rows, err := c.Query(c.waitCtx(), name, "SELECT sum(i) FROM paid")
			require.NoError(t, err)
			require.Equal(t, []string{sum}, rows, "%s after restore %s", name, arguments)
		}
	}
	restore("--time="+early, "3")
	restore("--time="+late, "7")
	restore("--undo", "15")
	c.requireRefusal("nothing to undo", leader, "restore", "--undo", "--yes")
	restore("--time="+late, "7")
	c.pghadOn("b", "restore", "--finish", "--yes")
}

// others returns all nodes except the given one.
func (c *cluster) others(than string) []string {
	var found []string
	for _, name := range c.Names() {
		if name != than {
			found = append(found, name)
		}
	}
	return found
}
