package agent_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocsMatchCode verifies that every Go block of docs/library.md is a part of this example.
func TestDocsMatchCode(t *testing.T) {
	t.Parallel()
	readWithoutTabs := func(file string) string {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	source := readWithoutTabs("agent.go") + readWithoutTabs("agent_test.go") + readWithoutTabs("run/guide_test.go")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(readWithoutTabs("../../docs/library.md"), -1)
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		if !strings.Contains(source, block[1]) {
			t.Errorf("docs/library.md shows code that the example does not have:\n%s", block[1])
		}
	}
}
