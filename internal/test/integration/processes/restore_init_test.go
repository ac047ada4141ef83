package processes_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// initCluster is a running site with a WAL archive and a base backup.
type initCluster struct {
	site
	backup string
}

func newInitCluster(t *testing.T, subnet string) *initCluster {
	t.Helper()
	return newInitClusterOf(t, subnet, "")
}

// newInitClusterOf is like newInitCluster, but runs another executable as the agent if agent is set.
// The env arguments are additional environment variables for the agents.
func newInitClusterOf(t *testing.T, subnet, agent string, env ...string) *initCluster {
	t.Helper()
	binDir := testbed.NeedPostgres(t)
	c := &initCluster{site: newSite(t, subnet)}
	c.Agent, c.Env, c.backup = agent, env, filepath.Join(c.Dir, "backup")
	require.NoError(t, errors.Join(c.Account.MakeDir(c.backup), c.Account.MakeDir(c.backup+"/wal")))
	expand := strings.NewReplacer("DIR", c.backup).Replace
	for _, node := range initNodes {
		c.AddArchiving(node, testbed.Archiving{
			Archive: expand("test ! -f DIR/wal/%f && cp %p DIR/wal/%f || cmp -s %p DIR/wal/%f"), Backup: expand("cp -a DIR/base/. $0"),
			// The restore waits while the file "hold" exists, so that a test can interrupt it.
			Restore: expand("while [ -e DIR/hold ]; do touch DIR/held; sleep 0.1; done; cp DIR/wal/%f %p"),
		})
	}
	c.startAll(initNodes...)
	c.sql("CREATE TABLE t AS SELECT 1 AS i")

	secrets := filepath.Join(c.Dir, "n1", "pghad")
	password, err := os.ReadFile(filepath.Join(secrets, "replication-password"))
	require.NoError(t, err)
	base := c.Account.Command(filepath.Join(binDir, "pg_basebackup"), "-D", filepath.Join(c.backup, "base"), "-c", "fast", "-d",
		fmt.Sprintf("host=%s.1 user=replicator sslcert=%[2]s/node.crt sslkey=%[2]s/node.key", subnet, secrets))
	base.Env = append(testbed.AgentEnv(), "PGPASSWORD="+strings.TrimSpace(string(password)))
	output, err := base.CombinedOutput()
	require.NoError(t, err, "%s", output)
	// A restore rejects an empty archive as unavailable, so the backup's WAL must be archived first.
	c.await("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'", "0")
	return c
}

// startAll starts the agents and waits until both replicas are synchronous standbys.
func (c *initCluster) startAll(nodes ...string) {
	c.t.Helper()
	c.Start(nodes...)
	c.await("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
}

func (c *initCluster) stopAll(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		c.Stop(node)
	}
}

func (c *initCluster) await(statement, want string) {
	c.t.Helper()
	c.until(statement+" to return "+want, func() error {
		got, err := c.Run("n1", psql(statement)...)
		if err == nil && got != want {
			err = fmt.Errorf("it returns %q", got)
		}
		return err
	})
}

// listenAsSystemd collects the systemd notifications of agents that are started after this call.
// The returned function stops collecting and returns the notifications.
func (c *initCluster) listenAsSystemd() func() string {
	path := filepath.Join(c.Dir, "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
	require.NoError(c.t, err)
	require.NoError(c.t, os.Chmod(path, 0o666))
	c.Env = []string{"NOTIFY_SOCKET=" + path}
	var (
		received strings.Builder
		reader   sync.WaitGroup
	)
	reader.Go(func() { _, _ = io.Copy(&received, conn) }) // ends when the socket is closed
	stop := func() string {
		_ = conn.Close() // may be closed twice
		reader.Wait()
		return received.String()
	}
	c.t.Cleanup(func() { stop() })
	return stop
}

func (c *initCluster) retired(node string) []string {
	dirs, err := filepath.Glob(c.Data(node) + ".former-*")
	require.NoError(c.t, err)
	return dirs
}

// interruptRestore kills a restore while it reads the archive. Reading the archive remains blocked
// until release is called.
func (c *initCluster) interruptRestore(node string, target ...string) (release func()) {
	c.t.Helper()
	hold := filepath.Join(c.backup, "hold")
	require.NoError(c.t, os.WriteFile(hold, nil, 0o600))
	require.NoError(c.t, os.RemoveAll(filepath.Join(c.backup, "held")))
	restore := exec.CommandContext(c.t.Context(), c.Binary, append([]string{"restore", "-c", c.File(node), "--yes"}, target...)...)
	restore.Env = testbed.AgentEnv()
	require.NoError(c.t, restore.Start())
	c.until("the restore to read the archive", func() error { return os.Remove(filepath.Join(c.backup, "held")) })
	require.NoError(c.t, restore.Process.Kill())
	require.Error(c.t, restore.Wait())
	return func() { require.NoError(c.t, os.Remove(hold)) }
}

// listedData returns what `pghad list` reports about data replacements.
func (c *initCluster) listedData(node string) (data view.Data, err error) {
	err = c.List(node, &view.View{Data: &data})
	return data, err
}

// clusterResponse returns the response of a node's REST API to GET /cluster.
func (c *initCluster) clusterResponse(node string) (body json.RawMessage, err error) {
	cfg, err := config.Load(config.Options{File: c.File(node)})
	require.NoError(c.t, err)
	client, err := localnode.OpenClient(cfg)
	require.NoError(c.t, err)
	defer client.Close()
	own, err := localnode.OwnNode(c.t.Context(), cfg)
	require.NoError(c.t, err)
	err = client.Ask(c.t.Context(), own, http.MethodGet, "/cluster", nil, &body)
	return body, err
}

// TestInterruptedRestore starts the agents after a restore was interrupted. The restore is visible on
// every node, and takes effect although its recovery finishes long after the agents have started.
func TestInterruptedRestore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.78.1")
	c.sql("SELECT pg_create_restore_point('good')")
	c.sql("INSERT INTO t VALUES (2)")
	c.stopAll("n3", "n2", "n1")
	release := c.interruptRestore("n1", "--name", "good")
	c.Start(initNodes...)
	c.awaitList("n2", "the locks of the stopped agents to expire", func(v view.View) bool { return v.Verdict.Code == clusterstate.Leaderless })
	for _, node := range initNodes {
		c.until(node+" to show the restore", func() error {
			data, errList := c.listedData(node)
			body, errAPI := c.clusterResponse(node)
			if data.PendingNode != "n1" || !strings.Contains(string(body), data.Pending) {
				return errors.Join(errList, errAPI, fmt.Errorf("list shows %+v, and the API returns %s", data, body))
			}
			return nil
		})
	}
	release()
	c.startAll()
	require.Equal(t, "1", c.sql("SELECT sum(i) FROM t"))
}

// TestVoidRestore lets the other nodes accept a commit after a restore was confirmed, and then
// restarts the whole cluster. It does so with a completed and with an interrupted restore.
func TestVoidRestore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.78.2")
	c.sql("SELECT pg_create_restore_point('good')")
	for i, restored := range []string{"n1", "n2"} {
		others := slices.DeleteFunc(slices.Clone(initNodes), func(node string) bool { return node == restored })
		c.stopAll("n3", "n2", "n1")
		if i == 0 {
			c.Must(restored, "restore", "--yes", "--name", "good")
		} else {
			c.interruptRestore(restored, "--name", "good")
		}
		c.Start(others...)
		c.await("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "1")
		c.sql("INSERT INTO t VALUES (2)")
		c.stopAll(others...)

		c.startAll(append([]string{restored}, others...)...)
		require.Equal(t, strconv.Itoa(i+2), c.sql("SELECT count(*) FROM t"))
		require.Empty(t, c.retired(restored))
		data, err := c.listedData("n3")
		require.NoError(t, err)
		require.Empty(t, data.Pending)
		require.Equal(t, restored, data.Void.Node)
		if i == 0 {
			require.FileExists(t, filepath.Join(data.Void.Dir, "PG_VERSION"))
		}
	}
	c.Must("n3", "restore", "--finish", "--yes")
	data, err := c.listedData("n3")
	require.NoError(t, err)
	require.Nil(t, data.Void)
}

// TestRestoreWithEmbeddedStore runs `pghad restore`, its --undo and --finish options, and `pghad
// forget`. All commands except --finish run while the agents are stopped, so the embedded store is
// down.
func TestRestoreWithEmbeddedStore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.78.0")
	c.sql("INSERT INTO t VALUES (2)")
	c.sql("SELECT pg_create_restore_point('good')")
	c.sql("INSERT INTO t VALUES (4)")
	_, err := c.Run("n1", "restore", "--yes", "--latest")
	require.ErrorContains(t, err, "stop pghad on every node")
	c.stopAll("n3", "n2", "n1")

	_, err = c.Run("n1", "restore", "--yes", "--name", "missing")
	require.ErrorContains(t, err, "the data of this node is unchanged")
	require.Empty(t, c.retired("n1"))

	c.interruptRestore("n1", "--name", "good")()
	require.NoError(t, os.Rename(filepath.Join(c.backup, "base"), filepath.Join(c.backup, "moved")))
	c.Must("n1", "restore", "--yes", "--name", "good") // succeeds only without copying the backup again

	c.Start("n1")
	notifications := c.listenAsSystemd()
	c.Start("n2")
	c.Env = nil
	c.Start("n3")
	c.await("SELECT sum(i) FROM t", "3")
	c.startAll()
	require.Len(t, c.retired("n2"), 1)
	sent := notifications()
	require.Contains(t, sent, "READY=1")
	require.NotContains(t, sent, "STOPPING=1", "systemd would kill the agent, which only restarted its node")

	c.stopAll("n3", "n2", "n1")
	// The vote of the last primary decides an election by itself, but must not overtake the undo.
	c.Must("n2", "restore", "--undo", "--yes")
	c.startAll("n2", "n1", "n3")
	require.Equal(t, "7", c.sql("SELECT sum(i) FROM t"))
	c.Must("n2", "restore", "--finish", "--yes")
	c.until("the old data to be deleted", func() error {
		for _, node := range initNodes {
			if left := c.retired(node); len(left) > 0 {
				return fmt.Errorf("%v is left", left)
			}
		}
		return nil
	})

	_, err = c.Run("n1", "forget", "--yes")
	require.Error(t, err)
	c.stopAll("n3", "n2", "n1")
	for _, node := range initNodes {
		c.Must(node, "forget", "--yes")
		require.DirExists(t, c.Data(node)+"/base")
		require.NoDirExists(t, c.Data(node)+".etcd/member")
		require.DirExists(t, c.Data(node)+".etcd/member.forgotten")
	}
}

// TestDisasterRecovery restores onto empty hosts, first with the store intact and then without it.
func TestDisasterRecovery(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.79.0")
	for i, keepStore := range []bool{true, false} {
		c.sql(fmt.Sprintf("INSERT INTO t VALUES (%d)", 2<<i))
		want := c.sql("SELECT sum(i) FROM t")
		segment := c.sql("SELECT pg_walfile_name(pg_switch_wal())")
		c.until("the WAL to be archived", func() error {
			_, err := os.Stat(filepath.Join(c.backup, "wal", segment))
			return err
		})
		c.stopAll("n3", "n1", "n2")
		for _, node := range initNodes {
			lost := append(c.retired(node), c.Data(node), c.Data(node)+".pghad")
			if !keepStore {
				lost = append(lost, c.Data(node)+".etcd")
			}
			for _, path := range lost {
				require.DirExists(t, path)
				require.NoError(t, os.RemoveAll(path))
			}
		}

		_, err := c.Run("n2", "restore", "--yes", "--name", "missing")
		require.Error(t, err)
		require.NoFileExists(t, filepath.Join(c.Data("n2"), "PG_VERSION"))
		c.Must("n2", "restore", "--yes", "--latest")
		for _, node := range []string{"n2", "n1", "n3"} { // n1 has bootstrap: true
			c.Start(node)
		}
		c.await("SELECT sum(i) FROM t", want)
		c.startAll()
	}
}
