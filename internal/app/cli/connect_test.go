package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestExamplesNameADriver verifies that the manual shows only connection strings that detect a dead
// host. The string without --driver does not.
func TestExamplesNameADriver(t *testing.T) {
	t.Parallel()
	texts := map[string]string{}
	for _, pattern := range []string{"README.md", "docs/*.md", "examples/*/README.md"} {
		files, err := filepath.Glob("../../../" + pattern)
		require.NoError(t, err)
		require.NotEmpty(t, files)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			texts[file] = string(text)
		}
	}
	command := regexp.MustCompile(`(?m)(^ *|\$\()(sudo )?pghad dsn( --.*|\).*|$)`)
	hostList := regexp.MustCompile(`.*(host=|postgres(ql)?://)[^\s,]+,\S.*`)
	for name, text := range texts {
		for _, line := range command.FindAllString(text, -1) {
			require.Contains(t, line, "--driver", name)
		}
		for _, line := range hostList.FindAllString(text, -1) {
			require.Contains(t, line, "connect_timeout", name)
			require.Contains(t, line, "keepalives_idle", name)
		}
	}
}

func TestPsqlCommandFlag(t *testing.T) {
	t.Parallel()
	cmd := (&app{}).psql()
	require.NoError(t, cmd.ParseFlags([]string{"-c", "node.yaml", "-c", "select 1", "-c", `\l`}))
	value, ok := cmd.Flags().Lookup("config").Value.(fileOrCommand)
	require.True(t, ok)
	require.Equal(t, "node.yaml", value.String())
	require.Equal(t, []string{"-c", "select 1", "-c", `\l`}, *value.commands)
}
