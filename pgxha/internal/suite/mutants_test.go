package suite_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/mutant"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestMutants applies each patch in testdata/mutants, and verifies that the tests in its Found
// headers fail.
func TestMutants(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	testbed.NeedPostgres(t)
	patches, err := filepath.Glob("testdata/mutants/*.patch")
	require.NoError(t, err)
	require.NotEmpty(t, patches)
	for _, patch := range patches {
		m, err := mutant.Read(patch)
		require.NoError(t, err)
		overlay, err := m.Overlay(t.TempDir(), "../../..")
		require.NoError(t, err)
		require.NotEmpty(t, m.Header["Found"], "%s has no Found header", patch)
		for _, name := range m.Header["Found"] {
			pattern := "^" + strings.ReplaceAll(name, "/", "$/^") + "$"
			out, err := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-run", pattern, ".").CombinedOutput()
			require.Error(t, err, "%s did not detect %s", name, m.Name)
			require.Contains(t, string(out), "--- FAIL: "+name+" ", "%s did not detect %s:\n%s", name, m.Name, out)
		}
	}
}
