package hatest_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMutantsTable verifies that testdata/mutants/README.md lists exactly the existing patches and
// names only existing tests.
func TestMutantsTable(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/mutants/README.md")
	require.NoError(t, err)
	named := map[string]bool{}
	for _, name := range regexp.MustCompile("`([a-z0-9-]+)\\.patch`").FindAllStringSubmatch(string(text), -1) {
		named[name[1]] = true
	}
	there := map[string]bool{}
	for _, dir := range []string{"testdata/mutants", "../../dcs/lock/internal/suite/testdata/mutants"} {
		patches, err := filepath.Glob(filepath.Join(dir, "*.patch"))
		require.NoError(t, err)
		require.NotEmpty(t, patches, dir)
		for _, patch := range patches {
			there[mutantName(patch)] = true
		}
	}
	require.Equal(t, there, named)

	for _, test := range regexp.MustCompile("`(ha[a-z/]*|dcs/lock|internal/pgmodel)` (Test[A-Za-z]+)").FindAllStringSubmatch(string(text), -1) {
		require.True(t, hasTest(t, test[1], test[2]), "%s has no %s", test[1], test[2])
	}
}

// hasTest reports whether the package in dir, relative to the module root, defines the test.
func hasTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(moduleRoot, dir, "*_test.go"))
	require.NoError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		if strings.Contains(string(text), "\nfunc "+name+"(") {
			return true
		}
	}
	return false
}
