package repo

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// lastRelease is the commit whose documented programs must still compile.
const lastRelease = "2d7d318b"

// releasedPrograms lists the directories and files that the manual of that release shows or links.
var releasedPrograms = []string{
	"examples/agent", "examples/invoices", "examples/lock", "examples/node", "examples/orders", "examples/policy",
	"examples/quorum", "examples/singleton", "examples/store",
	"agent/example_test.go", "dcs/example_test.go", "dcs/lock/example_test.go", "dcs/sim/example_test.go",
	"ha/instance_example_test.go", "ha/pieces_example_test.go", "ha/api/example_test.go",
	"ha/hatest/example_test.go", "pg/example_trace_test.go", "pg/pgctl/example_witness_test.go",
}

// strictField matches the field that these programs must delete, according to the changelog.
var strictField = regexp.MustCompile(`Strict: +true,?`)

// TestReleasedProgramsCompile puts the programs of the last release in place of today's.
func TestReleasedProgramsCompile(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	top := root(t)
	git := func(args ...string) ([]byte, error) {
		return exec.CommandContext(t.Context(), "git", append([]string{"-C", top}, args...)...).Output()
	}
	released, err := git(append([]string{"ls-tree", "-r", "--name-only", lastRelease}, releasedPrograms...)...)
	if err != nil {
		testbed.Skipf(t, "repository history with commit %s: %v", lastRelease, err)
	}
	current, err := git(append([]string{"ls-files"}, releasedPrograms...)...)
	require.NoError(t, err)

	overlay := map[string]string{}
	for name := range strings.FieldsSeq(string(current)) {
		overlay[filepath.Join(top, name)] = "" // hides the file
	}
	var packages []string
	copies := t.TempDir()
	for name := range strings.FieldsSeq(string(released)) {
		text, err := git("show", lastRelease+":"+name)
		require.NoError(t, err)
		if strings.Contains(string(text), `"`+module+"/internal/") { // No user can have such a file.
			continue
		}
		text = strictField.ReplaceAll(text, nil)
		copied := filepath.Join(copies, strings.ReplaceAll(name, "/", "-"))
		require.NoError(t, os.WriteFile(copied, text, 0o600))
		overlay[filepath.Join(top, name)] = copied
		if filepath.Ext(name) == ".go" {
			packages = append(packages, "./"+filepath.Dir(name))
		}
	}
	require.NotEmpty(t, packages)
	encoded, err := json.Marshal(map[string]any{"Replace": overlay})
	require.NoError(t, err)
	overlayFile := filepath.Join(copies, "overlay.json")
	require.NoError(t, os.WriteFile(overlayFile, encoded, 0o600))

	vet := exec.CommandContext(t.Context(), "go", slices.Concat([]string{"vet", "-overlay", overlayFile}, packages)...)
	vet.Dir = top
	output, err := vet.CombinedOutput()
	require.NoError(t, err, "%s", output)
}
