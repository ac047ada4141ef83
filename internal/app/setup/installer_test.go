package setup

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
)

// TestJoinCommands runs the printed commands with stand-ins for scp, ssh and sudo. They must leave
// no copy of a bundle after a successful join, and keep the original after a failure.
func TestJoinCommands(t *testing.T) {
	t.Parallel()
	const standIns = `scp() { cp "$1" remote/; }
ssh() { (cd remote && eval "$3"); }
sudo() { test -f "$3" && test "$JOIN" = succeeds; }
`
	nodes := []Node{{Name: "a", Address: "10.0.0.1"}, {Name: "b", Address: "10.0.0.2"}, {Name: "c", Address: "fd00::3"}}
	for _, outcome := range []string{"succeeds", "fails"} {
		dir := t.TempDir()
		bundles := filepath.Join(dir, "the admin's bundles")
		require.NoError(t, os.Mkdir(bundles, 0o700))
		require.NoError(t, os.Mkdir(filepath.Join(dir, "remote"), 0o700))
		var paths []string
		for _, node := range nodes {
			paths = append(paths, BundlePath(bundles, node.Name))
			require.NoError(t, os.WriteFile(BundlePath(bundles, node.Name), nil, 0o600))
		}
		shell := exec.CommandContext(t.Context(), "sh", "-c", "JOIN="+outcome+"\n"+standIns+(&Installer{BundleDir: bundles}).joins(nodes, "a").String())
		shell.Dir = dir
		output, err := shell.CombinedOutput()
		if outcome == "fails" {
			require.Error(t, err)
			for _, path := range paths {
				require.FileExists(t, path)
			}
			require.ErrorIs(t, CheckBundlePaths(bundles, nodes), errExists)
			continue
		}
		require.NoError(t, err, string(output))
		left, err := filepath.Glob(filepath.Join(dir, "*", "*"))
		require.NoError(t, err)
		require.Empty(t, left)
	}
}

// TestManualShowsJoinCommands verifies that the manual shows the command that init prints.
func TestManualShowsJoinCommands(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../docs/install.md")
	require.NoError(t, err)
	require.Contains(t, string(text), joinCommand(Node{Name: "db2", Address: "10.0.0.12"}, "db2.bundle", "db1", nil))
}

func TestBundleTopology(t *testing.T) {
	t.Parallel()
	host := func(name, zone string) stored.Host {
		return stored.Host{Name: name, Value: stored.Member{Zone: zone, Witness: name == "w"}}
	}
	a, b, w := host("a", "east"), host("b", "west"), host("w", "third")
	running := func(hosts ...stored.Host) stored.Cluster { return stored.Cluster{Members: hosts} }
	down := running(a, b)
	down.Status.Value.Nodes = map[string]stored.NodeStatus{"c": {Zone: "west"}}
	witness := Placement{Witness: new(true), Zone: "third"}
	for name, tt := range map[string]struct {
		placement Placement
		node      string
		now       stored.Cluster
		readErr   error
		code      int
	}{
		"new witness":       {witness, "w", running(a, b), nil, 0},
		"renewal":           {Placement{}, "w", running(a, w), nil, 0},
		"node is down":      {witness, "w", down, nil, 0},
		"one server":        {witness, "w", running(a), nil, task.ExitRefused},
		"store unavailable": {witness, "w", running(), errors.New("unavailable"), task.ExitRefused},
		"existing replica":  {witness, "b", running(a, b), nil, task.ExitRefused},
		"missing zone":      {Placement{}, "c", running(a, b), nil, task.ExitUsage},
	} {
		var cluster Cluster
		_, err := tt.placement.apply(&cluster, tt.node, tt.now, tt.readErr)
		switch tt.code {
		case 0:
			require.NoError(t, err, name)
			require.True(t, cluster.IsWitness("w"), name)
			require.Equal(t, "third", cluster.Zones["w"], name)
		case task.ExitUsage:
			require.ErrorAs(t, err, new(*task.UsageError), name)
		default:
			var outcome *task.Error
			require.ErrorAs(t, err, &outcome, name)
			require.Equal(t, tt.code, outcome.Code, name)
		}
	}
}

func TestCheckFixedPort(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	require.ErrorContains(t, checkFixedPort(t.Context(), taken.Addr().String()), oneClusterPerHost)
	require.NoError(t, checkFixedPort(t.Context(), "127.0.0.1:0"))
	require.NoError(t, checkFixedPort(t.Context(), "127.0.0.1:-1"), "pghad check reports other problems")
}

func TestInstallBundlesStopsAtFirstFailure(t *testing.T) {
	t.Parallel()
	for _, unhealthy := range []error{nil, errors.New("unhealthy")} {
		var out printedText
		dir := t.TempDir()
		in := &Installer{UI: &out, Err: io.Discard}
		commands := []string{": >" + dir + "/a", ": >" + dir + "/b; false", ": >" + dir + "/c"}
		joins := Joins{{"a", commands[0]}, {"b", commands[1]}, {"c", commands[2]}}
		require.Error(t, in.InstallBundles(t.Context(), joins, func() error { return unhealthy }))
		require.FileExists(t, dir+"/a")
		if require.NoFileExists(t, dir+"/c"); unhealthy != nil {
			require.NoFileExists(t, dir+"/b")
		}
		_, remaining, _ := strings.Cut(out.String(), "\n")
		require.Equal(t, "  "+commands[1]+"\n  "+commands[2]+"\n", remaining)
	}
}

func TestSSHRejectsInvalidNodes(t *testing.T) {
	t.Parallel()
	for _, node := range []Node{{Name: "a", Address: "-V"}, {Name: "a", Address: ";true"}, {Name: "a"}, {Name: "../a", Address: "127.0.0.1"}} {
		in := &Installer{Place: Place{File: DefaultFile}, BundleDir: t.TempDir(), SSH: true}
		var usage *task.UsageError
		require.ErrorAs(t, in.checkSSH(t.Context(), []Node{node}, node.Name), &usage, node)
	}
}

// printedText is a UI that keeps the standard output.
type printedText struct {
	task.UI
	strings.Builder
}

func (*printedText) Sayf(string, ...any) {}

func (p *printedText) Print(text string) error {
	p.WriteString(text)
	return nil
}

func TestLostNodesGetNoBundle(t *testing.T) {
	t.Parallel()
	cluster := Cluster{Nodes: []Node{{Name: "a"}}, Former: []Node{{Name: "lost"}, {Name: "down"}}}
	var now stored.Cluster
	now.Quorum.Value.Version = 1
	now.Quorum.Value.Members = []quorum.Member{{Node: "lost"}, {Node: "down"}}
	now.Repairs = []stored.Repair{{Node: "a", Lost: []string{"lost"}}}
	require.Equal(t, []string{"lost"}, addMissingNodes(&cluster, now))
	require.Equal(t, []Node{{Name: "a"}, {Name: "down"}}, cluster.Nodes)
}

// TestNextStepsNameADriver verifies that init recommends a connection string that detects a dead host.
func TestNextStepsNameADriver(t *testing.T) {
	t.Parallel()
	require.Regexp(t, `pghad dsn .*--driver`, nextSteps(Place{File: DefaultFile}, nil))
}
