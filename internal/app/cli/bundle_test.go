package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
)

// TestJoinCommands runs the printed commands with stand-ins for scp, ssh and sudo. They must leave
// no copy of a bundle after a successful join, and keep the original after a failure.
func TestJoinCommands(t *testing.T) {
	t.Parallel()
	const standIns = `scp() { cp "$1" remote/; }
ssh() { (cd remote && eval "$3"); }
sudo() { test -f "$3" && test "$JOIN" = succeeds; }
`
	nodes := []setup.Node{{Name: "a", Address: "10.0.0.1"}, {Name: "b", Address: "10.0.0.2"}, {Name: "c", Address: "fd00::3"}}
	for _, outcome := range []string{"succeeds", "fails"} {
		dir := t.TempDir()
		bundles := filepath.Join(dir, "the admin's bundles")
		require.NoError(t, os.Mkdir(bundles, 0o700))
		require.NoError(t, os.Mkdir(filepath.Join(dir, "remote"), 0o700))
		var paths []string
		for _, node := range nodes {
			paths = append(paths, bundlePath(bundles, node.Name))
			require.NoError(t, os.WriteFile(bundlePath(bundles, node.Name), nil, 0o600))
		}
		shell := exec.CommandContext(t.Context(), "sh", "-c", "JOIN="+outcome+"\n"+standIns+indented(joinCommands(nodes, paths, "a")))
		shell.Dir = dir
		output, err := shell.CombinedOutput()
		if outcome == "fails" {
			require.Error(t, err)
			for _, path := range paths {
				require.FileExists(t, path)
			}
			require.ErrorIs(t, checkBundlePaths(bundles, nodes), setup.ErrExists)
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
	require.Contains(t, string(text), joinCommand(setup.Node{Name: "db2", Address: "10.0.0.12"}, "db2.bundle", "db1", ""))
}
