package pieces

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocsMatchCode verifies that docs/library.md quotes the functions of this package verbatim, and
// links to the file of each function that it does not quote.
func TestDocsMatchCode(t *testing.T) {
	text, err := os.ReadFile("../../docs/library.md")
	require.NoError(t, err)
	page := string(text)
	function := regexp.MustCompile(`(?ms)^(//[^\n]*\n)*func [A-Z].*?^}\n`)
	var quoted []string
	for _, file := range []string{"pieces.go", "pieces_test.go", "simulation_test.go"} {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		functions := function.FindAllString(string(source), -1)
		require.NotEmpty(t, functions)
		for _, code := range functions {
			if strings.Contains(page, "```go\n"+code+"```\n") {
				quoted = append(quoted, code)
			} else {
				require.Contains(t, page, "(../examples/pieces/"+file+")", "docs/library.md must quote or link to:\n%s", code)
			}
		}
	}
	require.NotEmpty(t, quoted)
	require.ElementsMatch(t, quoted, function.FindAllString(page, -1), "copy the current code into docs/library.md")
}
