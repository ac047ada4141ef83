package hatest_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// cases are the numbers of the published failure cases that the README must list.
var cases = []int{
	1, 3, 4, 5, 7, 9, 10, 11, 14, 16, 17, 18, 19, 21, 23, 25, 26, 27, 28, 30, 32, 33, 34, 35, 38, 39,
	42, 43, 44, 46, 47, 48, 50, 51, 52, 55, 56, 57, 59, 60,
}

// TestPlansAreListed verifies that testdata/plans/README.md matches the plans. The README lists
// scenarios from pgconsul's test suite ("rows") and published failures ("cases"). Each needs a plan
// or a reason for having none. Each such plan must be listed, name its source and have an
// expectation.
func TestPlansAreListed(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("testdata/plans/README.md")
	require.NoError(t, err)
	listed := map[string]bool{}
	entries := map[string]int{}
	pattern := regexp.MustCompile("`((?:row|case)-[^`]*|wal-is-gone)`")
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, "|")
		if len(cells) != 5 || !strings.ContainsAny(cells[1], "0123456789") && cells[1] != " later " {
			continue
		}
		entry := strings.TrimSpace(cells[1])
		entries[entry]++
		found := pattern.FindAllStringSubmatch(cells[3], -1)
		reasoned := regexp.MustCompile(`^ (does not apply|waits for)\b.{10,}`).MatchString(cells[3])
		require.True(t, len(found) > 0 || reasoned, "%s has neither plans nor a reason", entry)
		for _, m := range found {
			files, err := filepath.Glob("testdata/plans/" + m[1] + ".plan")
			require.NoError(t, err)
			require.NotEmpty(t, files, "%s: plan %s does not exist", entry, m[1])
			for _, file := range files {
				listed[strings.TrimSuffix(filepath.Base(file), ".plan")] = true
			}
		}
	}
	for row := 1; row <= 61; row++ {
		require.Equal(t, 1, entries[fmt.Sprint(row)], "row %d", row)
	}
	for _, n := range cases {
		require.Equal(t, 1, entries[fmt.Sprintf("H%02d", n)], "case H%02d", n)
	}
	require.Equal(t, 4, entries["later"])
	files, err := filepath.Glob("testdata/plans/*.plan")
	require.NoError(t, err)
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".plan")
		if !strings.HasPrefix(name, "row-") && !strings.HasPrefix(name, "case-") {
			continue
		}
		require.True(t, listed[name], "%s is not in testdata/plans/README.md: add it to its row", name)
		require.NotEmpty(t, readPlan(t, name).Expect, "%s has no expectations", name)
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.True(t, strings.HasPrefix(string(text), "# Source: "), "%s does not start with a Source comment", name)
	}
}
