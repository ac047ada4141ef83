package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFailureSummary runs scripts/failures on the real output of go test for each way in which a
// package can fail.
func TestFailureSummary(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module "+module+"\n\ngo 1.27\n"), 0o600))
	for name, tests := range map[string]string{
		"a": `func TestOne(t *testing.T) { t.Run("x y", func(t *testing.T) { t.Fail() }); t.Run("z", func(*testing.T) {}) }
			func TestPasses(*testing.T) {}
			func TestPanics(*testing.T) { panic(1) }`,
		"b": `func TestPasses(*testing.T) {}`,
		"c": `func TestInvalid(*testing.T) { undefined() }`,
	} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name, "a_test.go"), []byte("package a\nimport \"testing\"\n"+tests), 0o600))
	}
	run := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "./...")
	run.Dir = dir
	output, err := run.CombinedOutput()
	require.Error(t, err)
	// A real timeout could expire before the test starts, so this part is a transcript.
	timeout := "panic: test timed out after 1s\n\trunning tests:\n\t\tTestHangs (1s)\n\t\tTestHangs/sub (1s)\n\n" +
		"goroutine 1 [running]:\nFAIL\t" + module + "/d\t1.004s\n"

	summarize := exec.CommandContext(t.Context(), filepath.Join(root(t), "scripts", "failures"), "go test")
	summarize.Stdin = strings.NewReader(string(output) + timeout)
	summary, err := summarize.Output()
	require.NoError(t, err)
	require.Equal(t, `./a TestOne (x_y)
    go test -run '^TestOne$' ./a
./a TestPanics
    go test -run '^TestPanics$' ./a
./c [build failed]
    go test ./c
./d TestHangs
    go test -run '^TestHangs$' ./d
`, string(summary))
}
