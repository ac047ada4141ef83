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
		isUnlisted := name == "README.md" || name == "upgrading-from-prerelease.md" // the latter only points to UPGRADING.md
		require.True(t, isUnlisted || strings.Contains(index, "("+name+")"), "docs/README.md must list %s", name)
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

// releasedReferences lists the pages in docs that the messages, help texts and alerts of earlier
// releases name, each with the headings or anchors that they name. Those releases still run, so never
// remove an entry. If the text moves, leave a pointer under the old name.
var releasedReferences = map[string][]string{
	"applications.md":  {"pgbouncer", "the-proxy"},
	"backup.md":        nil,
	"configuration.md": {"A new cluster", "Bootstrapping a cluster"},
	"credentials.md":   {"The application's password"},
	"drivers.md":       nil,
	"exceptions.md":    {"Canceled commits"},
	"existing.md":      {"Leaving pghad"},
	"install.md":       nil,
	"logical.md":       nil,
	"migration.md":     nil,
	"modes.md":         nil,
	"operations.md":    {"Recovering from the loss of a majority"},
	"rest.md":          nil,
	"runbooks.md": {
		"Lost majority", "full-disk", "hung-agent", "no-primary", "node-problems", "pgbouncer",
		"recent-failover", "repeated-restarts", "two-primaries", "api_unreachable", "app_password",
		"archive", "archive_gap", "at_risk", "candidates", "certificate", "collation", "config_differs",
		"config_rejected", "consumers_stalled", "discarded_data", "disk_space",
		"duplicate_node", "logical_slot", "logical_slots_lost", "maintenance", "no_sessions", "no_writes",
		"node_down", "other", "prepared_transaction", "preserved", "reclone_failed", "replay_lag",
		"replication_access", "slot_inactive", "slot_lost", "slots_exhausted", "slow_failover", "standbys",
		"store", "store_member_down", "store_members", "stray", "strict_off", "subscription",
		"unarchived_wal", "unfit", "unguarded", "unreadable_record", "witness_full", "wraparound", "zones",
	},
	"standby.md":                   nil,
	"store.md":                     {"Embedded etcd", "Only the witness survives"},
	"topologies.md":                nil,
	"upgrading-from-prerelease.md": {"Restricting an existing witness", "go-programs"},
}

// TestReleasedReferences verifies that the pages and sections in releasedReferences still exist.
func TestReleasedReferences(t *testing.T) {
	t.Parallel()
	for name, sections := range releasedReferences {
		page := readText(t, root(t), "docs", name)
		require.Subset(t, append(anchors(page), captures(`(?m)^#+ (.*)`, page)...), sections, name)
	}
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
