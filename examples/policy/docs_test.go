package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocsMatchCode verifies that the README shows this program verbatim.
func TestDocsMatchCode(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("main.go")
	require.NoError(t, err)
	_, body, found := strings.Cut(string(source), "func main() {")
	require.True(t, found)
	for _, name := range []string{"../../README.md"} {
		page, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Contains(t, string(page), "```go\nfunc main() {"+body+"```\n", name)
	}
}
