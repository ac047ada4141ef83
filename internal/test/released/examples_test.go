package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// handWrittenAgents is the last release whose example agents implement the safety rules themselves, with
// the low-level packages. Users have copied them.
const handWrittenAgents = "bd004cca"

// TestReleasedExampleAgents runs the tests of those agents, unchanged, against the current library.
func TestReleasedExampleAgents(t *testing.T) {
	prove.Only(t, "programs")
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	module := t.TempDir()
	entries, err := os.ReadDir(root)
	require.NoError(t, err)
	for _, entry := range entries {
		if name := entry.Name(); name != "examples" && name != "docs" {
			require.NoError(t, os.Symlink(filepath.Join(root, name), filepath.Join(module, name)))
		}
	}
	run := func(dir, program string, args ...string) {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		t.Logf("%s", out)
	}
	archive := filepath.Join(t.TempDir(), "examples.tar")
	run(root, "git", "archive", "-o", archive, handWrittenAgents, "examples", "docs/library.md")
	run(module, "tar", "-xf", archive)
	run(module, "go", "test", "-count=1", "-buildvcs=false",
		"./examples/agent/...", "./examples/simulation", "./examples/wiring", "./examples/pieces", "./examples/node", "./examples/quorum")
}
