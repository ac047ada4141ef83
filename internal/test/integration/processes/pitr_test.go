package processes_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestPointInTimeRecovery follows the manual with a backup taken from a replica. The cluster is
// restored to a time that is too early, then to a later time, then back to its original data with
// --undo, and finally to the later time again.
func TestPointInTimeRecovery(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	t.Run("pgBackRest", func(t *testing.T) {
		t.Parallel()
		if _, err := exec.LookPath("pgbackrest"); err != nil {
			testbed.Skipf(t, "pgBackRest: apt-get install pgbackrest")
		}
		runPointInTimeRecovery(t, "backup.md", "## Backups with pgBackRest", func(c *cluster, dir string) (vary []string, env []string) {
			// A restore empties the spool directory, so it must be separate from the repository.
			global := "[global]\nrepo1-path=" + dir + "/repo\nlog-path=" + dir + "\nlock-path=" + dir + "\nspool-path=" + dir + "/spool\nbackup-standby=y\nstart-fast=y\nlog-level-console=warn\nrepo1-retention-full=4\n"
			var text strings.Builder
			text.WriteString(global + "[orders]\n")
			for i, node := range c.Target().Nodes {
				home := filepath.Dir(c.configFile(node.Name))
				fmt.Fprintf(&text, "pg%[1]d-path=%[2]s/data\npg%[1]d-port=%[3]d\npg%[1]d-socket-path=%[2]s/run\n", i+1, home, node.Port)
			}
			file := filepath.Join(dir, "pgbackrest.conf")
			require.NoError(t, os.WriteFile(file, []byte(text.String()), 0o644)) // read by the PostgreSQL user
			own := filepath.Join(dir, "node.conf")                               // on a real host, a node's file lists only that node
			require.NoError(t, os.WriteFile(own, []byte(global), 0o644))
			return []string{
				"pgbackrest --stanza=orders archive-", "pgbackrest --config=" + own + " --stanza=orders --pg1-path=$PWD archive-",
				"/usr/bin/pgbackrest, --stanza", "/usr/bin/pgbackrest, --config=" + own + ", --stanza",
				"pgbackrest --stanza", "pgbackrest --config=" + file + " --stanza",
			}, nil
		})
	})
	t.Run("a plain copy", func(t *testing.T) {
		t.Parallel()
		runPointInTimeRecovery(t, "procedures.md", "## Backups with pg_basebackup", func(c *cluster, dir string) (vary []string, env []string) {
			require.NoError(t, c.makeDir(filepath.Join(dir, "wal")))
			require.NoError(t, c.makeDir(filepath.Join(dir, "monday")))
			replica := c.Target().Nodes[1]
			return []string{ // This cluster uses neither TLS nor a password file.
				"/backup", dir, "10.0.0.12", fmt.Sprintf("127.0.0.1 -p %d", replica.Port), "verify-full", "disable", "$(cat /etc/pghad/replication-password)", "$PGPASSWORD",
			}, []string{"PGPASSWORD=" + c.replicationPassword()}
		})
	})
}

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
	var more yaml.MapSlice
	require.NoError(c.t, yaml.Unmarshal([]byte(added), &more))
	for _, name := range []string{"c", "b", "a"} {
		var settings yaml.MapSlice
		c.readConfig(name, &settings)
		for _, item := range more {
			at := -1
			for i := range settings {
				if settings[i].Key == item.Key {
					at = i
				}
			}
			if at < 0 {
				settings = append(settings, item)
				continue
			}
			old, isMap := settings[at].Value.(map[string]any)
			added, alsoMap := item.Value.(map[string]any)
			require.True(c.t, isMap && alsoMap, "%v", item.Key)
			maps.Copy(old, added)
		}
		text, err := yaml.Marshal(settings)
		require.NoError(c.t, err)
		require.NoError(c.t, os.WriteFile(c.configFile(name), text, 0o600))
		require.NoError(c.t, c.StopAgent(c.waitCtx(), name))
		require.NoError(c.t, c.StartNode(name))
		c.awaitHealthy("")
	}
}

func runPointInTimeRecovery(t *testing.T, page, section string, prepare func(c *cluster, dir string) (vary, env []string)) {
	t.Helper()
	c := startAs(t, testbed.ClusterConfig{}, "etcd", 3)
	dir := filepath.Join(testbed.Dir(t), "backup")
	require.NoError(t, c.makeDir(dir))
	vary, env := prepare(c, dir)
	taking := c.follow(page, section).without("ssh-keygen")
	taking.vary, taking.env = strings.NewReplacer(vary...), env
	for len(taking.blocks) > 1 { // steps that precede enabling archiving
		taking.next("b")
	}
	c.configureAll(taking.vary.Replace(taking.yaml))
	leader := c.awaitHealthy("")
	c.superuser(leader, "CREATE TABLE paid AS SELECT 1 AS i")
	taking.next("b")
	taking.end()

	now := func() string {
		// pgBackRest records the end of a backup in seconds, and the target must be later.
		rows, err := c.Query(c.waitCtx(), leader, "SELECT clock_timestamp() FROM pg_sleep(2.1)")
		require.NoError(t, err)
		return rows[0]
	}
	c.superuser(leader, "INSERT INTO paid VALUES (2)")
	early := now()
	c.superuser(leader, "INSERT INTO paid VALUES (4)")
	late := now()
	c.superuser(leader, "INSERT INTO paid VALUES (8)")
	require.NoError(t, c.writers.Stop())
	c.writers = nil

	others := c.others(leader)
	// restore follows the guide up to the start of the agents, with the given arguments for pghad
	// restore.
	restore := func(arguments, sum string) *guide {
		g := c.follow("procedures.md", "## Offline restores and undo")
		g.vary = strings.NewReplacer("--time '2026-05-04 13:59:00+02'", arguments)
		g.next(append(others, leader)...)
		g.next(leader)
		g.next(append([]string{leader}, others...)...)
		require.Equal(t, leader, c.awaitHealthy(leader))
		for _, name := range c.Names() {
			rows, err := c.Query(c.waitCtx(), name, "SELECT sum(i) FROM paid")
			require.NoError(t, err)
			require.Equal(t, []string{sum}, rows, "%s after restore %s", name, arguments)
		}
		return g
	}
	restore("--time '"+early+"'", "3")
	restore("--time '"+late+"'", "7")
	g := restore("--undo", "15")
	_, err := g.run(leader, "pghad restore --undo --yes")
	require.ErrorContains(t, err, "nothing to undo")
	restore("--time '"+late+"'", "7").end()
	c.follow("backup.md", "## Point-in-time recovery").without("--time").next("b")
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
