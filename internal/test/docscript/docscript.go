// Package docscript extracts shell scripts from the manual, so that tests run them as they are written.
package docscript

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	shellBlock = regexp.MustCompile("(?ms)^ *```sh\n(.*?)^ *```$")
	assignment = regexp.MustCompile(`(?m)^ *\w+=\S+\n`)
)

// Find returns the only sh code block of a page that contains the fragment. A reader types all
// blocks into one shell, so the result starts with the variable assignments of the earlier blocks.
func Find(tb testing.TB, page, fragment string) string {
	tb.Helper()
	text, err := os.ReadFile(page) //nolint:gosec // a page of the manual
	require.NoError(tb, err)
	var found, variables []string
	for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
		if strings.Contains(block[1], fragment) {
			found = append(found, strings.Join(variables, "")+block[1])
		}
		variables = append(variables, assignment.FindAllString(block[1], -1)...)
	}
	require.Len(tb, found, 1, "code blocks with %q in %s", fragment, page)
	return found[0]
}
