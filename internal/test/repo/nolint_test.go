package repo

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

// silenced matches the linter names in a suppression comment.
var silenced = regexp.MustCompile(`//\s*nolint:([\w, -]+)`)

// TestNolint rejects suppressions of disabled linters, which golangci-lint does not report.
func TestNolint(t *testing.T) {
	t.Parallel()
	top := root(t)
	text, err := os.ReadFile(filepath.Join(top, ".golangci.yml"))
	require.NoError(t, err)
	var config struct {
		Linters struct {
			Disable []string `yaml:"disable"`
		} `yaml:"linters"`
	}
	require.NoError(t, yaml.Unmarshal(text, &config))
	require.NotEmpty(t, config.Linters.Disable)

	for _, p := range list(t, "linux") {
		files, err := filepath.Glob(filepath.Join(p.Dir, "*.go"))
		require.NoError(t, err)
		for _, file := range files {
			src, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, finding := range uselessSuppressions(string(src), config.Linters.Disable) {
				t.Errorf("%s:%s", strings.TrimPrefix(file, top+"/"), finding)
			}
		}
	}
}

// TestUselessSuppressions tests uselessSuppressions.
func TestUselessSuppressions(t *testing.T) {
	t.Parallel()
	src := strings.Join([]string{
		"f() //" + "nolint:errcheck // the wrapcheck is elsewhere",
		"f() //" + "nolint:errcheck,wrapcheck",
		"//" + "nolint: lll // long",
	}, "\n")
	require.Equal(t, []string{
		"2: wrapcheck is disabled in .golangci.yml; remove it from the nolint comment",
		"3: lll is disabled in .golangci.yml; remove it from the nolint comment",
	}, uselessSuppressions(src, []string{"wrapcheck", "lll"}))
}

// uselessSuppressions returns a finding for each suppression of a disabled linter. The off argument
// lists the disabled linters.
func uselessSuppressions(src string, off []string) []string {
	var findings []string
	for n, line := range strings.Split(src, "\n") {
		match := silenced.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		for name := range strings.SplitSeq(match[1], ",") {
			if name = strings.TrimSpace(name); slices.Contains(off, name) {
				findings = append(findings, fmt.Sprintf("%d: %s is disabled in .golangci.yml; remove it from the nolint comment", n+1, name))
			}
		}
	}
	return findings
}
