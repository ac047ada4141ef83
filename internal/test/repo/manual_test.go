package repo

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func readText(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return string(text)
}

// glob returns the files that match a pattern below the module's root, of which there must be some.
func glob(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(root(t), pattern))
	require.NoError(t, err)
	require.NotEmpty(t, paths, pattern)
	return paths
}

// captures returns the first group of every match.
func captures(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

var (
	codeBlock   = regexp.MustCompile("(?s)```.*?```")
	punctuation = regexp.MustCompile(`[^\w -]`)
)

// anchors returns the anchors that GitHub generates for the headings of a page.
func anchors(page string) (found []string) {
	for _, heading := range captures(`(?m)^#+ (.*)`, codeBlock.ReplaceAllString(page, "")) {
		found = append(found, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading), ""), " ", "-"))
	}
	return found
}

// TestManualLength limits the guide to an hour's reading. It counts words like wc -w.
func TestManualLength(t *testing.T) {
	t.Parallel()
	index := readText(t, root(t), "docs/README.md")
	guidePages := captures(`(?m)^\d+\. \[.*\]\((.*)\)`, index)
	require.Contains(t, guidePages, "install.md")
	keyTable := regexp.MustCompile(`(?s)<!-- The table of keys.*<!-- End of the table. -->`)
	var guide int
	for _, path := range glob(t, "docs/*.md") {
		name, words := filepath.Base(path), len(strings.Fields(keyTable.ReplaceAllString(readText(t, path), "")))
		require.True(t, name == "README.md" || strings.Contains(index, "("+name+")"), "docs/README.md must list %s", name)
		if slices.Contains(guidePages, name) {
			guide += words
		}
	}
	t.Logf("the guide has %d words", guide)
	require.LessOrEqual(t, guide, 10_000)
}

// TestLinks verifies the relative links in the documentation, including their anchors.
func TestLinks(t *testing.T) {
	t.Parallel()
	for _, path := range slices.Concat(glob(t, "*.md"), glob(t, "[de]*/*.md"), glob(t, "[ce]*/*/*.md")) {
		for _, link := range captures(`\]\(([^):\s]+)\)`, codeBlock.ReplaceAllString(readText(t, path), "")) {
			file, anchor, _ := strings.Cut(link, "#")
			target := filepath.Join(filepath.Dir(path), cmp.Or(file, filepath.Base(path)))
			if info, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", path, err)
			} else if anchor != "" && !info.IsDir() && !slices.Contains(anchors(readText(t, target)), anchor) {
				t.Errorf("%s: no heading for %s", path, link)
			}
		}
	}
}

// TestSectionsInMessages verifies the sections of the manual to which messages refer.
func TestSectionsInMessages(t *testing.T) {
	t.Parallel()
	reference, count := regexp.MustCompile(`"([A-Z][^"\\\n]+)\\?" in /usr/share/doc/pghad/([\w/-]+\.md)`), 0
	for _, path := range glob(t, "internal/app/*/*.go") {
		for _, match := range reference.FindAllStringSubmatch(readText(t, path), -1) {
			count++
			require.Contains(t, captures(`(?m)^#+ (.*)`, readText(t, root(t), match[2])), match[1], path)
		}
	}
	require.Positive(t, count)
}

// TestRunbooks verifies that every warning code and every alert has a complete runbook.
func TestRunbooks(t *testing.T) {
	t.Parallel()
	page := readText(t, root(t), "docs/runbooks.md")
	codes := captures(`\bCode += "(.*?)"`, readText(t, root(t), "internal/warn/warn.go"))
	require.Contains(t, codes, "preserved")
	require.ElementsMatch(t, codes, captures("(?m)^### `(.*)`$", page))
	for _, section := range strings.Split(page, "\n### ")[1:] {
		require.Regexp(t, `(?s)^[^\n]+\n\n.+\n\n\*\*Data at risk:\*\* .+\n1\. `, section)
	}
	targets := append(anchors(page), "{{ $labels.code }}")
	for _, path := range glob(t, "examples/monitoring/*alerts.yml") {
		alerts := strings.Split(readText(t, path), "- alert: ")[1:]
		require.NotEmpty(t, alerts, path)
		for _, alert := range alerts {
			links := captures(`runbook_url: .*/docs/runbooks\.md#([^"'\n]+)`, alert)
			require.Len(t, links, 1, alert)
			require.Contains(t, targets, links[0], alert)
		}
	}
}
