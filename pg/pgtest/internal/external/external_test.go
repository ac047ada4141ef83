// Package external_test verifies that the conformance suite works outside this module.
package external_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestSuiteRunsInAnotherModule(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	root, err := filepath.Abs("../../../..")
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata")))

	// With this module's requirements and checksums, the go command needs no network.
	const module = "github.com/pghad/pghad"
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	run := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	run("mod", "edit", "-module", "example.com/mycontroller", "-require", module+"@v0.0.0", "-replace", module+"="+root)

	recipes := []string{"C03-restart", "C24-promote"}
	out := run("test", "-v", "-count=1", "-run", "TestConformance/^("+strings.Join(recipes, "|")+")$")
	for _, recipe := range recipes {
		require.Contains(t, out, "--- PASS: TestConformance/"+recipe)
	}
}
