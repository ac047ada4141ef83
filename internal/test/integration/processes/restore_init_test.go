package processes_test

import (
	"cmp"
	"context"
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
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// initCluster is a cluster created by `pghad init` and `pghad join`, with a WAL archive and a base
// backup. Commands run as the test's user, which is root under sudo, and the agents run as the
// PostgreSQL user.
type initCluster struct {
	site
	agent  string // the executable of the agents
	agents map[string]*exec.Cmd
	backup string
	env    []string // environment of agents that are started later
}

var initNodes = []string{"n1", "n2", "n3"}

func newInitCluster(t *testing.T, subnet string) *initCluster {
	t.Helper()
	return newInitClusterOf(t, subnet, "")
}

// newInitClusterOf is like newInitCluster, but runs another executable as the agent if agent is set.
// The env arguments are additional environment variables for the agents.
func newInitClusterOf(t *testing.T, subnet, agent string, env ...string) *initCluster {
	t.Helper()
	binDir := testbed.NeedPostgres(t)
	binary := program(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	c := &initCluster{site: site{t: t, dir: testbed.Dir(t), binary: binary, account: account}, agents: map[string]*exec.Cmd{}}
	c.agent, c.env = cmp.Or(agent, binary), env
	c.backup = filepath.Join(c.dir, "backup")
	for _, dir := range append([]string{"backup", "backup/wal"}, initNodes...) {
		require.NoError(t, account.MakeDir(filepath.Join(c.dir, dir)))
	}
	slots <- struct{}{}
	t.Cleanup(func() { <-slots })
	t.Cleanup(func() {
		require.NoError(t, testbed.Machine{Dir: c.dir}.Kill(context.WithoutCancel(t.Context())))
		for _, node := range initNodes {
			if log, err := os.ReadFile(c.log(node)); t.Failed() && err == nil {
				t.Logf("log of %s:\n%s", node, log)
			}
		}
	})
	for _, node := range initNodes {
		arguments := []string{"join", node + ".bundle"}
		if node == "n1" {
			arguments = []string{"init", "--cluster", "orders", "--nodes", fmt.Sprintf("n1=%s.1,n2=%[1]s.2,n3=%[1]s.3", subnet)}
		}
		c.must(node, append(arguments, "--data-dir="+c.data(node))...)
		text, err := os.ReadFile(c.file(node))
		require.NoError(t, err)
		// The restore waits while the file "hold" exists, so that a test can interrupt it.
		settings := strings.Replace(string(text), "\npostgres:\n", fmt.Sprintf(`
backup:
  command: [/bin/cp, -a, %[1]s/base/., "{dir}"]
  restore_command: while [ -e %[1]s/hold ]; do touch %[1]s/held; sleep 0.1; done; cp %[1]s/wal/%%f %%p
postgres:
  archive: {command: "test ! -f %[1]s/wal/%%f && cp %%p %[1]s/wal/%%f || cmp -s %%p %[1]s/wal/%%f"}
`, c.backup), 1)
		require.NoError(t, os.WriteFile(c.file(node), []byte(settings), 0o644)) // the agent's user reads it
	}
	c.startAll(initNodes...)
	c.sql("CREATE TABLE t AS SELECT 1 AS i")

	secrets := filepath.Join(c.dir, "n1", "pghad")
	password, err := os.ReadFile(filepath.Join(secrets, "replication-password"))
	require.NoError(t, err)
	base := account.Command(filepath.Join(binDir, "pg_basebackup"), "-D", filepath.Join(c.backup, "base"), "-c", "fast", "-d",
		fmt.Sprintf("host=%s.1 user=replicator sslcert=%[2]s/node.crt sslkey=%[2]s/node.key", subnet, secrets))
	base.Env = append(testbed.AgentEnv(), "PGPASSWORD="+strings.TrimSpace(string(password)))
	output, err := base.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return c
}

func (c *initCluster) data(node string) string { return filepath.Join(c.dir, node, "data") }
func (c *initCluster) log(node string) string  { return filepath.Join(c.dir, node+".log") }

func (c *initCluster) until(what string, check func() error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*waitTimeout)
	defer cancel()
	require.NoError(c.t, testbed.Until(ctx, pollInterval, what, func(context.Context) error { return check() }))
}

func (c *initCluster) launch(node string) {
	c.t.Helper()
	log, err := os.OpenFile(c.log(node), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(c.t, err)
	cmd := c.account.Command(c.agent, "run", "-c", c.file(node))
	cmd.Env, cmd.Stderr = append(testbed.AgentEnv(), c.env...), log
	require.NoError(c.t, cmd.Start())
	require.NoError(c.t, log.Close())
	c.agents[node] = cmd
}

// startAll starts the agents and waits until both replicas are synchronous standbys.
func (c *initCluster) startAll(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		c.launch(node)
	}
	c.await("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
}

func (c *initCluster) stopAll(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		require.NoError(c.t, c.agents[node].Process.Signal(syscall.SIGTERM))
		_ = c.agents[node].Wait() // the last agents have no store to leave
	}
}

func (c *initCluster) query(statement string) (string, error) {
	return c.run("n1", "psql", "--", "-U", "postgres", "-d", "postgres", "-XqAtc", statement)
}

func (c *initCluster) sql(statement string) string {
	c.t.Helper()
	result, err := c.query(statement)
	require.NoError(c.t, err)
	return result
}

func (c *initCluster) await(statement, want string) {
	c.t.Helper()
	c.until(statement+" to return "+want, func() error {
		got, err := c.query(statement)
		if err == nil && got != want {
			err = fmt.Errorf("it returns %q", got)
		}
		return err
	})
}

// listenAsSystemd collects the systemd notifications of agents that are started after this call.
// The returned function stops collecting and returns the notifications.
func (c *initCluster) listenAsSystemd() func() string {
	path := filepath.Join(c.dir, "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
	require.NoError(c.t, err)
	require.NoError(c.t, os.Chmod(path, 0o666))
	c.env = []string{"NOTIFY_SOCKET=" + path}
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
	dirs, err := filepath.Glob(c.data(node) + ".former-*")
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
	restore := exec.CommandContext(c.t.Context(), c.binary, append([]string{"restore", "-c", c.file(node), "--yes"}, target...)...)
	restore.Env = testbed.AgentEnv()
	require.NoError(c.t, restore.Start())
	c.until("the restore to read the archive", func() error { return os.Remove(filepath.Join(c.backup, "held")) })
	require.NoError(c.t, restore.Process.Kill())
	require.Error(c.t, restore.Wait())
	return func() { require.NoError(c.t, os.Remove(hold)) }
}

// listedData returns what `pghad list` reports about data replacements.
func (c *initCluster) listedData(node string) (data clusterview.Data, err error) {
	output, err := c.run(node, "list", "-o", "json")
	if err != nil {
		return data, err
	}
	err = json.Unmarshal([]byte(output), &clusterview.View{View: view.View{Data: &data}})
	return data, err
}

// clusterResponse returns the response of a node's REST API to GET /cluster.
func (c *initCluster) clusterResponse(node string) (body json.RawMessage, err error) {
	cfg, err := config.Load(config.Options{File: c.file(node)})
	require.NoError(c.t, err)
	client, err := daemon.OpenClient(cfg)
	require.NoError(c.t, err)
	defer client.Close()
	own, err := daemon.OwnNode(c.t.Context(), cfg)
	require.NoError(c.t, err)
	err = client.Ask(c.t.Context(), own, http.MethodGet, "/cluster", nil, &body)
	return body, err
}

// TestInterruptedRestore starts the agents after a restore was interrupted. The restore is visible on
// every node, and takes effect although its recovery finishes long after the agents have started.
func TestInterruptedRestore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	c := newInitCluster(t, "127.78.1")
	c.sql("SELECT pg_create_restore_point('good')")
	c.sql("INSERT INTO t VALUES (2)")
	c.stopAll("n3", "n2", "n1")
	release := c.interruptRestore("n1", "--name", "good")
	for _, node := range initNodes {
		c.launch(node)
	}
	c.until("the locks of the stopped agents to expire", func() error {
		output, err := c.run("n2", "list", "-o", "json")
		var view clusterview.View
		if err := cmp.Or(err, json.Unmarshal([]byte(output), &view)); err != nil || view.Verdict.Code != clusterstate.Leaderless {
			return cmp.Or(err, fmt.Errorf("the verdict is %+v", view.Verdict))
		}
		return nil
	})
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
	prove.Only(t, "guides")
	c := newInitCluster(t, "127.78.2")
	c.sql("SELECT pg_create_restore_point('good')")
	for i, restored := range []string{"n1", "n2"} {
		others := slices.DeleteFunc(slices.Clone(initNodes), func(node string) bool { return node == restored })
		c.stopAll("n3", "n2", "n1")
		if i == 0 {
			c.must(restored, "restore", "--yes", "--name", "good")
		} else {
			c.interruptRestore(restored, "--name", "good")
		}
		for _, node := range others {
			c.launch(node)
		}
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
	c.must("n3", "restore", "--finish", "--yes")
	data, err := c.listedData("n3")
	require.NoError(t, err)
	require.Nil(t, data.Void)
}

// TestRestoreWithEmbeddedStore runs `pghad restore`, its --undo and --finish options, and `pghad
// forget`. All commands except --finish run while the agents are stopped, so the embedded store is
// down.
func TestRestoreWithEmbeddedStore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	c := newInitCluster(t, "127.78.0")
	c.sql("INSERT INTO t VALUES (2)")
	c.sql("SELECT pg_create_restore_point('good')")
	c.sql("INSERT INTO t VALUES (4)")
	_, err := c.run("n1", "restore", "--yes", "--latest")
	require.ErrorContains(t, err, "stop pghad on every node")
	c.stopAll("n3", "n2", "n1")

	_, err = c.run("n1", "restore", "--yes", "--name", "missing")
	require.ErrorContains(t, err, "the data of this node is unchanged")
	require.Empty(t, c.retired("n1"))

	c.interruptRestore("n1", "--name", "good")()
	require.NoError(t, os.Rename(filepath.Join(c.backup, "base"), filepath.Join(c.backup, "moved")))
	c.must("n1", "restore", "--yes", "--name", "good") // succeeds only without copying the backup again

	c.launch("n1")
	notifications := c.listenAsSystemd()
	c.launch("n2")
	c.env = nil
	c.launch("n3")
	c.await("SELECT sum(i) FROM t", "3")
	c.startAll()
	require.Len(t, c.retired("n2"), 1)
	sent := notifications()
	require.Contains(t, sent, "READY=1")
	require.NotContains(t, sent, "STOPPING=1", "systemd would kill the agent, which only restarted its node")

	c.stopAll("n3", "n2", "n1")
	// The vote of the last primary decides an election by itself, but must not overtake the undo.
	c.must("n2", "restore", "--undo", "--yes")
	c.startAll("n2", "n1", "n3")
	require.Equal(t, "7", c.sql("SELECT sum(i) FROM t"))
	c.must("n2", "restore", "--finish", "--yes")
	c.until("the old data to be deleted", func() error {
		for _, node := range initNodes {
			if left := c.retired(node); len(left) > 0 {
				return fmt.Errorf("%v is left", left)
			}
		}
		return nil
	})

	_, err = c.run("n1", "forget", "--yes")
	require.Error(t, err)
	c.stopAll("n3", "n2", "n1")
	for _, node := range initNodes {
		c.must(node, "forget", "--yes")
		require.DirExists(t, c.data(node)+"/base")
		require.NoDirExists(t, c.data(node)+".etcd/member")
		require.DirExists(t, c.data(node)+".etcd/member.forgotten")
	}
}

// TestDisasterRecovery restores onto empty hosts, first with the store intact and then without it.
func TestDisasterRecovery(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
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
			lost := append(c.retired(node), c.data(node), c.data(node)+".pghad")
			if !keepStore {
				lost = append(lost, c.data(node)+".etcd")
			}
			for _, path := range lost {
				require.DirExists(t, path)
				require.NoError(t, os.RemoveAll(path))
			}
		}

		_, err := c.run("n2", "restore", "--yes", "--name", "missing")
		require.Error(t, err)
		require.NoFileExists(t, filepath.Join(c.data("n2"), "PG_VERSION"))
		c.must("n2", "restore", "--yes", "--latest")
		for _, node := range []string{"n2", "n1", "n3"} { // n1 has bootstrap: true
			c.launch(node)
		}
		c.await("SELECT sum(i) FROM t", want)
		c.startAll()
	}
}
