// Package script runs the text scripts that test the pure packages. A script lists scenarios and
// the expected decisions, and can be read without knowing Go. With -update, a test rewrites the
// scripts with the current decisions, so that the diff can be reviewed.
package script

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "update the expected results in testdata")

// Cases runs a file of test cases separated by empty lines. A case consists of "case: " and a name,
// the input lines that are passed to the decide function, and "-> " followed by the expected
// result.
func Cases(t *testing.T, file string, decide func(t *testing.T, body string) string) {
	t.Helper()
	text, err := os.ReadFile(file) //nolint:gosec // test data
	require.NoError(t, err)
	blocks := strings.Split(strings.TrimRight(string(text), "\n"), "\n\n")
	cases := 0
	for i, block := range blocks {
		if !strings.HasPrefix(block, "case: ") {
			continue
		}
		cases++
		head, want, ok := strings.Cut(block, "\n-> ")
		require.True(t, ok, block)
		name, body, _ := strings.Cut(strings.TrimPrefix(head, "case: "), "\n")
		if *update {
			blocks[i] = head + "\n-> " + decide(t, body)
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, want, decide(t, body))
		})
	}
	require.Greater(t, cases, 10)
	if *update {
		write(t, file, strings.Join(blocks, "\n\n")+"\n")
	}
}

// Stories runs each file that matches pattern, line by line. The begin callback returns a function
// that executes one line. That function is called for every line that is not empty and does not
// start with "#". Its expected output follows the line, indented by two spaces.
func Stories(t *testing.T, pattern string, begin func(t *testing.T) (line func(words []string) string)) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file) //nolint:gosec // test data
			require.NoError(t, err)
			rendered := render(string(text), begin(t))
			if *update {
				write(t, file, rendered)
				return
			}
			require.Equal(t, string(text), rendered)
		})
	}
}

// render returns the script with the current results.
func render(text string, run func(words []string) string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "  ") {
			continue // a previous result
		}
		out.WriteString(line)
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		for result := range strings.Lines(run(words)) {
			out.WriteString("  " + strings.TrimRight(result, "\n") + "\n")
		}
	}
	return out.String()
}

func write(t *testing.T, file, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
}
