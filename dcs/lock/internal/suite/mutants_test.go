package suite_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/mutant"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestLockerMutants verifies that the lock tests detect defects. Each patch in testdata/mutants
// introduces one, and every test named in its header must then fail.
func TestLockerMutants(t *testing.T) {
	t.Parallel()
	prove.Only(t, "mutants")
	patches, err := filepath.Glob("testdata/mutants/*.patch")
	require.NoError(t, err)
	require.NotEmpty(t, patches)
	for _, patch := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(patch), ".patch"), func(t *testing.T) {
			t.Parallel()
			m, err := mutant.Read(patch)
			require.NoError(t, err)
			found := m.Header["Found"]
			require.NotEmpty(t, found, "the patch has no Found header")
			overlay, err := m.Overlay(t.TempDir(), "../../../..")
			require.NoError(t, err)
			binary := filepath.Join(t.TempDir(), "locks.test")
			out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-ldflags=-s -w", "-overlay", overlay, "-o", binary, ".").CombinedOutput()
			require.NoError(t, err, "%s", out)

			out, err = exec.CommandContext(t.Context(), binary, "-test.v", "-test.run", runPattern(found)).CombinedOutput()
			for _, name := range found {
				if backend, _, _ := cutLast(name); strings.Contains(string(out), "--- SKIP: "+backend+" ") {
					t.Logf("NOT TESTED: %s was skipped", backend)
					continue
				}
				require.Error(t, err, "no test detected the defect:\n%s", out)
				require.Contains(t, string(out), "--- FAIL: "+name+" ", "%s did not detect the defect:\n%s", name, out)
			}
		})
	}
}

// runPattern returns a -run pattern that matches exactly the named tests.
func runPattern(names []string) string {
	patterns := make([]string, len(names))
	for i, name := range names {
		patterns[i] = "^" + strings.ReplaceAll(name, "/", "$/^") + "$"
	}
	return strings.Join(patterns, "|")
}

// cutLast splits a test name at its last slash.
func cutLast(name string) (before, after string, found bool) {
	before, after, ok := strings.CutLast(name, "/")
	if !ok {
		return name, "", false
	}
	return before, after, true
}
