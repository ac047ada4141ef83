package object_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/mutant"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestObjectMutants verifies that each patch in testdata/mutants makes the tests named in its
// header fail.
func TestObjectMutants(t *testing.T) {
	t.Parallel()
	prove.Only(t, "mutants")
	patches, err := filepath.Glob("testdata/mutants/*.patch")
	require.NoError(t, err)
	require.NotEmpty(t, patches)
	for _, patch := range patches {
		m, err := mutant.Read(patch)
		require.NoError(t, err)
		require.NotEmpty(t, m.Header["Found"], "%s has no Found header", patch)
		overlay, err := m.Overlay(t.TempDir(), "../..")
		require.NoError(t, err)
		for _, name := range m.Header["Found"] {
			out, err := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-run", "^"+name+"$", ".").CombinedOutput()
			require.Error(t, err, "%s did not detect the defect", name)
			require.Contains(t, string(out), "--- FAIL: "+name, "%s", out)
		}
	}
}
