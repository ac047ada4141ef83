package config_test

import (
	"bytes"
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

var update = flag.Bool("update", false, "regenerate the table of keys in docs/configuration.md")

// TestDocumentHasTheTable verifies that the table in docs/configuration.md matches the code. To
// regenerate the table, run:
//
//	go test ./internal/app/config -run TestDocumentHasTheTable -update
func TestDocumentHasTheTable(t *testing.T) {
	t.Parallel()
	const (
		name  = "../../../docs/configuration.md"
		begin = "<!-- The table of keys; written by a test of internal/app/config. -->\n"
		end   = "<!-- End of the table. -->\n"
	)
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	before, rest, ok := strings.Cut(string(data), begin)
	require.True(t, ok, "the start marker of the table is missing")
	held, after, ok := strings.Cut(rest, end)
	require.True(t, ok, "the end marker of the table is missing")
	var table bytes.Buffer
	require.NoError(t, config.WriteTable(&table))
	if *update {
		require.NoError(t, os.WriteFile(name, []byte(before+begin+table.String()+end+after), 0o644))
		return
	}
	require.Equal(t, table.String(), held, "run the test with -update")
}
