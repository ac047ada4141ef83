package pieces

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocsMatchCode verifies that docs/library.md shows every function of this package verbatim.
func TestDocsMatchCode(t *testing.T) {
	page, err := os.ReadFile("../../docs/library.md")
	require.NoError(t, err)
	function := regexp.MustCompile(`(?ms)^(//[^\n]*\n)*func [A-Z].*?^}\n`)
	for _, file := range []string{"pieces.go", "pieces_test.go", "simulation_test.go"} {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		functions := function.FindAll(source, -1)
		require.NotEmpty(t, functions)
		for _, code := range functions {
			require.Contains(t, string(page), "```go\n"+string(code)+"```\n", "copy this function from %s into docs/library.md", file)
		}
	}
}
