package processes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// hosts is a cluster from `pghad init` whose hosts can be powered off. Node n1 starts as the primary.
type hosts struct {
	site
	network string // the first three octets of the addresses
	agents  map[string]*exec.Cmd
	log     *os.File // shared by all agents
}

func startHosts(t *testing.T, network string) hosts {
	t.Helper()
	testbed.NeedPostgres(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	log, err := os.OpenFile(filepath.Join(t.TempDir(), "agents.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	h := hosts{site{t: t, dir: testbed.Dir(t), binary: program(t), account: account}, network, map[string]*exec.Cmd{}, log}
	slots <- struct{}{}
	t.Cleanup(func() {
		defer func() { <-slots }()
		require.NoError(t, testbed.Machine{Dir: h.dir}.Kill(context.WithoutCancel(t.Context())))
		if text, err := os.ReadFile(log.Name()); err == nil && t.Failed() {
			t.Logf("log of the agents:\n%s", text)
		}
		require.NoError(t, log.Close())
	})
	for _, node := range []string{"n1", "n2", "n3"} {
		require.NoError(t, account.MakeDir(filepath.Join(h.dir, node)))
	}
	h.must("n1", "init", "--cluster", "orders", "--nodes", fmt.Sprintf("n1=%s.1,n2=%[1]s.2,n3=%[1]s.3", network), "--data-dir", h.data("n1"))
	h.join("n2", "n2")
	h.join("n3", "n3")
	h.powerOn("n1", "n2", "n3")
	h.awaitHealthy("n1")
	h.awaitCommit("n1", "CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)")
	return h
}

func (h hosts) data(host string) string { return filepath.Join(h.dir, host, "data") }

// join installs a node's bundle on a host.
func (h hosts) join(host, node string) {
	h.t.Helper()
	h.must(host, "join", node+".bundle", "--data-dir", h.data(host))
	require.NoError(h.t, os.Remove(filepath.Join(h.dir, node+".bundle")))
}

func (h hosts) powerOn(names ...string) {
	for _, host := range names {
		agent := h.account.Command(h.binary, "run", "-c", h.file(host))
		agent.Env, agent.Stderr = testbed.AgentEnv(), h.log
		require.NoError(h.t, agent.Start())
		h.agents[host] = agent
	}
}

func (h hosts) powerOff(names ...string) {
	h.t.Helper()
	for _, host := range names {
		require.NoError(h.t, h.agents[host].Process.Kill())
		_ = h.agents[host].Wait() // It reports the signal.
		require.NoError(h.t, testbed.Machine{Dir: filepath.Join(h.dir, host)}.Kill(h.t.Context()))
	}
}

// shutDown stops a host cleanly, so that a primary without standbys can resume by itself.
func (h hosts) shutDown(host string) {
	h.t.Helper()
	require.NoError(h.t, h.agents[host].Process.Signal(syscall.SIGTERM))
	require.NoError(h.t, h.agents[host].Wait())
}

func (h hosts) until(what string, check func() error) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), waitTimeout)
	defer cancel()
	require.NoError(h.t, testbed.Until(ctx, 5*pollInterval, what, func(context.Context) error { return check() }))
}

// awaitList waits until the output of `pghad list` on a host is as expected.
func (h hosts) awaitList(host, what string, good func(clusterview.View) bool) {
	h.t.Helper()
	h.until(what, func() error {
		var view clusterview.View
		out, err := h.run(host, "list", "-o", "json")
		if err == nil && (json.Unmarshal([]byte(out), &view) != nil || !good(view)) {
			err = fmt.Errorf("unexpected state: %s", out)
		}
		return err
	})
}

func (h hosts) awaitHealthy(host string) {
	h.t.Helper()
	h.awaitList(host, "a healthy cluster", func(v clusterview.View) bool { return v.Health.Healthy && len(v.Health.Warnings) == 0 })
}

func (h hosts) sql(host, statement string) (string, error) {
	return h.run(host, "psql", "--", "-U", "postgres", "-XAtc", statement)
}

// awaitCommit repeats a statement until the primary that a host knows has committed it.
func (h hosts) awaitCommit(host, statement string) {
	h.t.Helper()
	h.until(statement, func() error {
		_, err := h.sql(host, statement)
		return err
	})
}

func (h hosts) awaitStopped(names ...string) {
	h.t.Helper()
	for _, host := range names {
		h.until("PostgreSQL to stop on "+host, func() error {
			pid, err := pgctl.Running(h.data(host))
			if pid != 0 {
				return fmt.Errorf("process %d is running", pid)
			}
			return err
		})
	}
}

// recoverOn follows the manual on the only surviving host, without any pause.
func (h hosts) recoverOn(host string) {
	h.t.Helper()
	h.must(host, "store", "repair", "--yes")
	h.must(host, "failover", "--allow-data-loss", "--yes")
}

// fork lets the lost hosts elect a primary and commit while they cannot reach the survivor.
func (h hosts) fork() {
	h.t.Helper()
	h.shutDown("n3")
	h.powerOn("n1", "n2")
	h.awaitCommit("n1", "INSERT INTO orders VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1")
	h.awaitCommit("n1", "CHECKPOINT")
	h.powerOn("n3")
}

// TestLostHostsReturn verifies that the repair wins although the survivor has committed nothing, so
// that the records of the lost hosts look like a continuation of its own.
func TestLostHostsReturn(t *testing.T) {
	prove.Only(t, "clusters")
	t.Parallel()
	h := startHosts(t, "127.79.1")
	h.powerOff("n1", "n2")
	h.recoverOn("n3")
	h.fork()
	for _, host := range []string{"n3", "n1"} {
		h.awaitList(host, "n3 to lead, with two strays", func(v clusterview.View) bool {
			strays := 0
			for _, warning := range v.Health.Warnings {
				if warning.Code == "stray" {
					strays++
				}
			}
			return v.Leader == "n3" && strays == 2
		})
	}
	h.awaitStopped("n1", "n2")
	var members []any
	require.NoError(t, json.Unmarshal([]byte(h.must("n3", "store", "members", "-o", "json")), &members))
	require.Len(t, members, 1, "the store must not depend on the lost hosts")

	t.Log("the remedy in the manual works")
	h.powerOff("n1", "n2")
	h.must("n3", "remove", "n1", "--yes")
	h.must("n3", "rotate", "ca")
	h.join("n3", "n3")
	h.must("n2", "reset", "--yes")
	require.NoError(t, os.RemoveAll(filepath.Join(h.dir, "n2.bundle"))) // from the rotation; bundle overwrites no file
	h.must("n3", "bundle", "n2="+h.network+".2")
	h.join("n2", "n2")
	h.powerOn("n2")
	h.awaitCommit("n3", "INSERT INTO orders VALUES (2) ON CONFLICT DO NOTHING")
	rows, err := h.sql("n3", "SELECT sum(id) FROM orders")
	require.NoError(t, err)
	require.Equal(t, "2", rows)
}

// TestLostHostsReturnAfterANewCA verifies that lost hosts stop although they cannot authenticate the
// survivor, both before and after it has stopped trusting them.
func TestLostHostsReturnAfterANewCA(t *testing.T) {
	prove.Only(t, "clusters")
	t.Parallel()
	h := startHosts(t, "127.79.2")
	h.powerOff("n1", "n2")
	h.recoverOn("n3")
	rotate := func(args ...string) {
		h.must("n3", append([]string{"rotate"}, args...)...)
		h.join("n3", "n3")
		for _, lost := range []string{"n1", "n2"} {
			require.NoError(t, os.RemoveAll(filepath.Join(h.dir, lost+".bundle")))
		}
	}
	refusal := func(host string) string {
		found, err := filepath.Glob(filepath.Join(h.dir, host, "*", "refused-by"))
		require.NoError(t, err)
		require.Len(t, found, 1)
		return found[0]
	}
	rotate("ca")
	rotate("certificates")
	h.fork()
	h.awaitStopped("n1", "n2")

	t.Log("an operator can end the wait")
	h.shutDown("n3")
	_, err := h.run("n1", "store", "repair", "--yes")
	require.ErrorContains(t, err, refusal("n1"))
	require.NoError(t, os.Remove(refusal("n1")))
	require.NoError(t, os.Remove(refusal("n2")))
	h.awaitCommit("n1", "INSERT INTO orders VALUES (3) ON CONFLICT DO NOTHING")

	t.Log("a survivor that refuses their certificates stops them too")
	h.powerOff("n1", "n2")
	h.powerOn("n3")
	h.awaitList("n3", "n3 to lead", func(v clusterview.View) bool { return v.Leader == "n3" })
	rotate("ca", "--finish")
	h.fork()
	h.awaitStopped("n1", "n2")
	refusal("n1")
	refusal("n2")
}

// TestRepairedCopyDoesNotStopProduction repairs a copy of one host at another address, where it
// declares the other hosts lost. Production then starts while the copy is running.
func TestRepairedCopyDoesNotStopProduction(t *testing.T) {
	prove.Only(t, "clusters")
	t.Parallel()
	h := startHosts(t, "127.79.3")
	h.must("n1", "bundle", "n3="+h.network+".13")
	h.powerOff("n1", "n2", "n3")
	original, staging := filepath.Join(h.dir, "n3"), filepath.Join(h.dir, "staging")
	out, err := exec.Command("cp", "-a", original, staging).CombinedOutput()
	require.NoError(t, err, "%s", out)
	text, err := os.ReadFile(h.file("staging"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(h.file("staging"), []byte(strings.ReplaceAll(string(text), original, staging)), 0o600))
	h.join("staging", "n3")
	h.powerOn("staging")
	h.must("staging", "store", "repair", "--yes")
	h.until("the copy to be promoted", func() error { // refused until the copy has voted
		_, err := h.run("staging", "failover", "--allow-data-loss", "--yes")
		return err
	})

	h.powerOn("n1", "n2", "n3")
	h.awaitHealthy("n1")
	h.awaitCommit("n1", "INSERT INTO orders VALUES (1) ON CONFLICT DO NOTHING")
	h.awaitList("staging", "the copy to remain separate", func(v clusterview.View) bool { return v.Leader == "n3" && !v.Health.Healthy })
	h.awaitHealthy("n3")
}
