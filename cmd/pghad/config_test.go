package main

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
)

// waitTimeout bounds every wait. A healthy run takes seconds.
const waitTimeout = 2 * time.Minute

// pollInterval is the interval for polling conditions that produce no event.
const pollInterval = 50 * time.Millisecond

// localCluster is a two-node cluster that the test operates as an administrator would: through
// processes, files and commands.
type localCluster struct {
	*testbed.Cluster
	t *testing.T
}

func startCluster(t *testing.T) localCluster {
	t.Helper()
	testbed.NeedPostgres(t)
	reaping, err := reaper.Start(reaper.Config{})
	require.NoError(t, err)
	t.Cleanup(reaping.Stop)
	cluster, _ := testbed.StartCluster(t, testbed.ClusterConfig{
		Names: []string{"a", "b"}, Timing: testbed.TolerantTiming(),
		Parameters: map[string]string{"shared_buffers": "16MB", "max_connections": "40", "work_mem": "5MB"},
	})
	return localCluster{cluster, t}
}

// await waits until both nodes are ready in the given mode.
func (c localCluster) await(mode quorum.Mode) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	_, err := c.AwaitReady(ctx, mode)
	require.NoError(c.t, err)
}

func (c localCluster) run(name string, args ...string) string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	out, err := c.Command(ctx, name, args...)
	require.NoError(c.t, err)
	return out
}

func (c localCluster) file(node string) string {
	c.t.Helper()
	file, err := c.ConfigFile(node)
	require.NoError(c.t, err)
	return file
}

// change edits a node's configuration file.
func (c localCluster) change(node, old, changed string) {
	c.t.Helper()
	text, err := os.ReadFile(c.file(node))
	require.NoError(c.t, err)
	require.Contains(c.t, string(text), old)
	require.NoError(c.t, os.WriteFile(c.file(node), []byte(strings.Replace(string(text), old, changed, 1)), 0o600))
}

// hangUp sends SIGHUP to a node's agent and waits for a matching log line.
func (c localCluster) hangUp(node, line string) {
	c.t.Helper()
	pid, err := c.Agent(node)
	require.NoError(c.t, err)
	require.NoError(c.t, syscall.Kill(pid, syscall.SIGHUP))
	log := filepath.Join(filepath.Dir(c.file(node)), "pghad.log")
	require.Eventually(c.t, func() bool {
		text, err := os.ReadFile(log)
		return err == nil && regexp.MustCompile(line).Match(text)
	}, waitTimeout, pollInterval, line)
}

// shown returns the value of a setting in a new session on the node's server.
func (c localCluster) shown(node, name string) string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	config, err := pgconn.ParseConfig("user=postgres dbname=postgres sslmode=disable")
	require.NoError(c.t, err)
	dir := filepath.Dir(c.file(node))
	config.Host = filepath.Join(dir, "run")
	sockets, err := filepath.Glob(filepath.Join(config.Host, ".s.PGSQL.*[0-9]"))
	require.NoError(c.t, err)
	require.Len(c.t, sockets, 1)
	var port uint16
	require.NoError(c.t, json.Unmarshal([]byte(strings.TrimPrefix(filepath.Ext(sockets[0]), ".")), &port))
	config.Port, config.Fallbacks = port, nil
	conn, err := pgconn.ConnectConfig(ctx, config)
	require.NoError(c.t, err)
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, "SHOW "+name).ReadAll()
	require.NoError(c.t, err)
	return string(results[0].Rows[0][0])
}

// TestConfigurationOfARunningCluster changes the cluster-wide configuration and a node's file. It
// verifies that the nodes apply the settings that need no restart, and report the others as
// pending.
func TestConfigurationOfARunningCluster(t *testing.T) {
	c := startCluster(t)
	var before []int
	for _, node := range c.Names() {
		pid, err := c.Postmaster(node)
		require.NoError(t, err)
		before = append(before, pid)
	}

	var edited struct {
		Version uint64     `json:"version"`
		Nodes   []struct{} `json:"nodes"`
	}
	require.NoError(t, json.Unmarshal([]byte(c.run("edit-config", "--yes", "--wait", "-o", "json",
		"--set", "postgres.parameters.work_mem=7MB", "--set", "postgres.parameters.max_connections=50", "--set", "timing.ttl=45s")), &edited))
	require.EqualValues(t, 1, edited.Version)
	require.Len(t, edited.Nodes, 2)
	for _, node := range c.Names() {
		require.Equal(t, "7MB", c.shown(node, "work_mem"))
		require.Equal(t, "40", c.shown(node, "max_connections"), "max_connections requires a server restart")
	}
	require.Eventually(t, func() bool {
		return strings.Count(c.run("show-config", "--record"), "has applied version 1; pending a restart of pghad: timing.ttl; "+
			"pending a restart of PostgreSQL: max_connections\n") == 2
	}, waitTimeout, pollInterval)
	explained := c.run("show-config", "--explain")
	require.Regexp(t, `\(cluster-wide configuration, version 1, overriding /[^)]*:\d+:\d+\); takes effect when pghad restarts\n  ttl: 45s\n`, explained)
	require.Regexp(t, `\(cluster-wide configuration, version 1, overriding /[^)]*:\d+:\d+\)\n  parameters: \{max_connections: "50", shared_buffers: "16MB", work_mem: "7MB"\}\n`, explained)

	c.run("edit-config", "--yes", "--wait", "--set", "mode=async")
	c.await(quorum.ModeAsync)
	require.Empty(t, c.shown("a", "synchronous_standby_names"))
	c.run("edit-config", "--yes", "--wait", "--set", "mode=quorum")
	c.await(quorum.ModeQuorum)

	c.change("b", "level: info", "level: debug")
	c.change("b", "    work_mem: 5MB", "    work_mem: 5MB\n    jit: \"off\"")
	c.change("b", "listen: 127.0.0.1\n", "listen: 127.0.0.2\n")
	c.hangUp("b", `msg="changed setting requires a restart" key=postgres.listen`)
	require.Eventually(t, func() bool { return c.shown("b", "jit") == "off" }, waitTimeout, pollInterval)
	require.Equal(t, "7MB", c.shown("b", "work_mem"), "the cluster-wide configuration takes precedence")
	c.change("b", "level: debug", "level: loud")
	c.hangUp("b", `msg="configuration was rejected; nothing was changed" problem=".*pghad.yaml:\d+:\d+: log.level: invalid value \\"loud\\"; `)
	require.Equal(t, "off", c.shown("b", "jit"))

	for i, node := range c.Names() {
		pid, err := c.Postmaster(node)
		require.NoError(t, err)
		require.Equal(t, before[i], pid, "no server was restarted")
	}
	c.change("b", "level: loud", "level: info")
	c.change("b", "listen: 127.0.0.2\n", "listen: 127.0.0.1\n")
	require.NoError(t, c.KillAgent("b"))
	require.NoError(t, c.StartNode("b"))
	require.Eventually(t, func() bool {
		return regexp.MustCompile(`node b has applied version 3(; pending a restart of PostgreSQL: max_connections)?\n`).
			MatchString(c.run("show-config", "--record"))
	}, waitTimeout, pollInterval, "no setting is pending a restart of pghad")
}
