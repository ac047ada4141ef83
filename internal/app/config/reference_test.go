package config

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
	table := keyTable()
	if *update {
		require.NoError(t, os.WriteFile(name, []byte(before+begin+table+end+after), 0o644))
		return
	}
	require.Equal(t, table, held, "run the test with -update")
}

// keyTable returns a Markdown table of all keys.
func keyTable() string {
	var text strings.Builder
	text.WriteString("| Key | Type | Default | Cluster-wide | Change | Description |\n|---|---|---|---|---|---|\n")
	for _, key := range Keys() {
		preset := key.Default
		wide := ""
		change := "restart"
		switch {
		case key.Required():
			preset = "required"
		case key.Note != "":
			preset = key.Note
		case key.Default != "":
			preset = "`" + key.Default + "`"
		}
		if key.Cluster {
			wide = "yes"
		}
		if key.Live {
			change = "live"
		}
		doc := capital(key.Doc)
		if len(key.OneOf) > 0 {
			doc += " (one of " + strings.Join(key.OneOf, ", ") + ")"
		}
		cells := []string{"`" + key.Name + "`", key.Type(), preset, wide, change, doc}
		for i, cell := range cells {
			cells[i] = strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(cell)
		}
		fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | "))
	}
	return text.String()
}
