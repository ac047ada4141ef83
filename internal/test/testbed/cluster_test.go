package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/reaper"
)

// waitTimeout limits the wait for events that normally occur within milliseconds.
const waitTimeout = 30 * time.Second

// standIn is a fake pghad. "move" prints its arguments and fails. "run" acts as an agent with a
// child that, like a postmaster, has the data directory as its working directory. The agent adopts
// an existing child. Every command leaves a temporary file.
const standIn = `#!/bin/sh
mktemp -t "left-by-$1.XXXXXX" >/dev/null
case $1 in
move)
  echo "$@"
  echo "not today" >&2
  exit 3
  ;;
hang) exec sleep 1000 ;;
run)
  data=$(dirname "$3")/data
  mkdir -p "$data"
  pid=$(cat "$data/pid" 2>/dev/null || echo none)
  if [ -e "/proc/$pid/cwd/pid" ]; then # no zombie has a working directory
    echo "msg=following"
    while [ -e "/proc/$pid/cwd/pid" ]; do sleep 0.01; done
    exit
  fi
  (cd "$data" && exec sleep 1000) &
  echo $! >"$data/pid"
  wait
  ;;
esac
`

func fakeCluster(t *testing.T) (*Cluster, string) {
	t.Helper()
	dir := Dir(t)
	program := filepath.Join(dir, "agent.sh")
	require.NoError(t, WriteExecutable(program, []byte(standIn)))
	c, err := NewCluster(ClusterConfig{
		Binary: program, Dir: dir, BinDir: "/nowhere", Store: StoreOf(StoreEtcd, []string{"http://127.0.0.1:1"}), Timing: ha.Timing{TTL: 3 * time.Second},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Kill()) })
	return c, dir
}

// server waits until node a's fake postmaster is running and its agent has recorded the PID.
func server(t *testing.T, c *Cluster) (found []proc) {
	t.Helper()
	data := c.nodes[0].data()
	require.Eventually(t, func() bool {
		found = serverProcesses(data)
		pid, err := os.ReadFile(filepath.Join(data, "pid"))
		return err == nil && len(found) > 0 && string(pid) == fmt.Sprintln(found[0].pid)
	}, waitTimeout, time.Millisecond)
	return found
}

func TestClusterConfigurations(t *testing.T) {
	t.Parallel()
	c, _ := fakeCluster(t)
	require.Equal(t, []string{"a", "b", "c"}, c.Names())
	ports := make(map[string]bool)
	for _, name := range c.Names() {
		path, err := c.ConfigFile(name)
		require.NoError(t, err)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		var settings struct {
			Node      string
			Bootstrap bool
			Postgres  map[string]any
			API       map[string]string
			Timing    map[string]string
		}
		require.NoError(t, yaml.Unmarshal(text, &settings))
		require.Equal(t, name, settings.Node)
		require.Equal(t, name == "a", settings.Bootstrap, "only one node should bootstrap the cluster")
		require.Equal(t, "3s", settings.Timing["ttl"])
		ports[fmt.Sprint("127.0.0.1:", settings.Postgres["port"])] = true
		ports[settings.API["listen"]] = true
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm(), "the file contains a password")
	}
	require.Len(t, ports, 6, "each node has a PostgreSQL port and an API port")
	require.Len(t, c.Target().Nodes, 3)
}

func TestClusterFaults(t *testing.T) {
	t.Parallel()
	c, dir := fakeCluster(t)
	require.NoError(t, c.Start())
	require.NoError(t, c.Start(), "running nodes should be left alone")
	server(t, c)
	require.True(t, c.AgentRuns("a"))

	require.NoError(t, c.KillPostmaster("a"))
	<-c.AgentDone("a") // the fake agent exits with its child
	require.False(t, c.AgentRuns("a"))
	require.ErrorContains(t, c.KillPostmaster("a"), "no running postmaster")
	require.ErrorContains(t, c.KillAgent("a"), "is not running")

	require.NoError(t, c.StartNode("a"))
	server(t, c)
	require.NoError(t, c.KillAgent("a"))
	require.NotEmpty(t, serverProcesses(c.nodes[0].data()), "the server should outlive its agent")
	require.NoError(t, c.KillNode("a"))
	require.Empty(t, serverProcesses(c.nodes[0].data()))
	require.True(t, c.AgentRuns("b"), "other nodes should be unaffected")

	require.NoError(t, c.StartNode("a"))
	server(t, c)
	require.NoError(t, c.Stop(t.Context()))
	require.Empty(t, Running(dir))
	traces := func(name string) error { _, err := c.Traces(name); return err }
	postmaster := func(name string) error { _, err := c.Postmaster(name); return err }
	for _, err := range []error{c.StartNode("d"), c.KillNode("d"), c.KillAgent("d"), c.KillPostmaster("d"), traces("d"), postmaster("d")} {
		require.ErrorContains(t, err, `no node "d"`)
	}
	require.Contains(t, c.LogTail("a"), "agent of a")
}

// TestTemporaryFiles verifies that the temporary files of a killed agent, and those of a command,
// are in the cluster's directory.
func TestTemporaryFiles(t *testing.T) {
	t.Parallel()
	c, dir := fakeCluster(t)
	require.NoError(t, c.StartNode("a"))
	server(t, c)
	require.NoError(t, c.KillNode("a"))
	_, err := c.Command(t.Context(), "check")
	require.NoError(t, err)
	for _, command := range []string{"run", "check"} {
		left, err := filepath.Glob(filepath.Join(dir, "*", "left-by-"+command+".*"))
		require.NoError(t, err)
		require.Len(t, left, 1, command)
	}
}

// TestOrphanedServerIsTakenOver verifies that a server outlives its agent as a child of this
// process, that the next agent adopts it, and that this process reaps it promptly when it exits.
func TestOrphanedServerIsTakenOver(t *testing.T) {
	t.Parallel()
	orphans, err := reaper.Start(reaper.Config{})
	if err != nil {
		t.Skipf("NOT TESTED: %v", err)
	}
	t.Cleanup(orphans.Stop)
	c, dir := fakeCluster(t)
	require.NoError(t, c.StartNode("a"))
	before := server(t, c)[0]
	traces, err := c.Traces("a")
	require.NoError(t, err)
	require.NoError(t, c.KillAgent("a"))
	require.Eventually(t, func() bool {
		orphan, found := readProc(before.pid)
		return found && orphan.parent == os.Getpid()
	}, waitTimeout, time.Millisecond)

	require.NoError(t, c.StartNode("a"))
	require.Eventually(t, func() bool {
		back, err := traces.Comeback()
		return err == nil && back.Followed()
	}, waitTimeout, 10*time.Millisecond, "the fake agent should log that it adopted the server")
	pid, err := c.Postmaster("a")
	require.NoError(t, err)
	require.Equal(t, before.pid, pid)
	require.NoError(t, c.KillPostmaster("a"))
	require.Eventually(t, func() bool {
		_, found := readProc(pid)
		return !found
	}, waitTimeout, time.Millisecond, "the zombie should be reaped")
	<-c.AgentDone("a")

	// An orphaned process is found too, even if it is suspended.
	require.NoError(t, c.StartNode("a"))
	orphan := server(t, c)
	require.NoError(t, c.KillAgent("a"))
	require.NoError(t, signalAll(orphan, syscall.SIGSTOP))
	require.NoError(t, c.Stop(t.Context()))
	require.Empty(t, Running(dir))
}

func TestComeback(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		log      string
		data     func(t *testing.T, data string)
		followed bool
		text     string
	}{
		"nothing":                 {text: "no rejoin logged"},
		"followed":                {log: "time=1 level=INFO msg=following term=2 primary=b\n", followed: true, text: "follow"},
		"followed twice":          {log: "time=1 msg=following term=2\ntime=2 msg=following term=3\n", followed: true, text: "follow, follow"},
		"similar messages":        {log: "time=1 msg=\"is following\"\ntime=1 msg=followings\n", text: "no rejoin logged"},
		"rewound":                 {log: "time=1 msg=rebuilding how=rewind from=b\ntime=2 msg=following term=2\n", text: "rewind, follow"},
		"cloned":                  {log: "time=1 msg=rebuilding how=clone from=b\n", data: cloned, text: "clone; its data was copied"},
		"cloned alongside":        {log: "time=1 msg=\"cloning alongside the old data\" from=b\n", data: cloned, text: "clone; its data was copied"},
		"rewound without logging": {log: "time=1 msg=following term=2\n", data: rewound, text: "follow; its data was copied"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _ := fakeCluster(t)
			node := c.nodes[0]
			require.NoError(t, os.Mkdir(node.data(), 0o700))
			require.NoError(t, os.WriteFile(node.log(), []byte("msg=rebuilding how=clone\n"), 0o600), "entries from before the baseline")
			traces, err := c.Traces("a")
			require.NoError(t, err)
			log, err := os.OpenFile(node.log(), os.O_APPEND|os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = log.WriteString(test.log)
			require.NoError(t, err)
			require.NoError(t, log.Close())
			if test.data != nil {
				test.data(t, node.data())
			}
			back, err := traces.Comeback()
			require.NoError(t, err)
			require.Equal(t, test.followed, back.Followed())
			require.Equal(t, test.text, back.String())
		})
	}
}

// cloned simulates a clone by replacing the data directory.
func cloned(t *testing.T, data string) {
	t.Helper()
	require.NoError(t, os.Rename(data, data+".old"))
	require.NoError(t, os.Mkdir(data, 0o700))
}

// rewound simulates a rewind by creating the file that remains after pg_rewind and a server start.
func rewound(t *testing.T, data string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(data, "backup_label.old"), []byte("x"), 0o600))
}

func TestCommand(t *testing.T) {
	t.Parallel()
	c, _ := fakeCluster(t)
	out, err := c.Command(t.Context(), "move", "--to", "b")
	require.Equal(t, "move --to b -c "+c.nodes[0].config()+"\n", out)
	exit, ok := errors.AsType[*exec.ExitError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, 3, exit.ExitCode())
	require.ErrorContains(t, err, "not today")

	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	_, err = c.Command(ctx, "hang")
	require.ErrorIs(t, err, context.Canceled)
	require.Empty(t, processesIn(c.nodes[0].dir), "a canceled command should be killed")
}

func TestSweep(t *testing.T) {
	t.Parallel()
	c, dir := fakeCluster(t)
	require.NoError(t, c.StartNode("a"))
	server(t, c)
	grace, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, Sweep(grace, dir))
	require.Empty(t, Running(dir))
	require.NoDirExists(t, dir)
	require.NoError(t, Sweep(grace, dir), "sweeping a missing directory should succeed")
}
