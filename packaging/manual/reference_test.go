package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/cli"
)

var update = flag.Bool("update", false, "regenerate docs/commands.md")

// TestCommandReference verifies that docs/commands.md matches the help text of the commands.
func TestCommandReference(t *testing.T) {
	t.Parallel()
	const path = "../../docs/commands.md"
	want := commandReference(cli.Command())
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
	}
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, want, string(got), "run: go test ./packaging/manual -run TestCommandReference -update")
}

const referenceIntro = `# Command reference

<!-- Generated from the help text. To update: go test ./packaging/manual -run TestCommandReference -update -->

The same text is available from ` + "`pghad help COMMAND`" + ` and in the man pages. See [Routine operations](operations.md)
for common tasks and [pghad-guard](../cmd/pghad-guard) for the guard's commands.

`

// commandReference renders the man pages of a command tree as one Markdown document.
func commandReference(root *cobra.Command) string {
	pages := commandPages(root)
	common := commonOptions(pages)
	var index, body strings.Builder
	for _, p := range pages[1:] {
		if p.section != 1 {
			continue // docs/configuration.md describes the configuration file
		}
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", p.command, p.name, markdown(p.short))
		fmt.Fprintf(&body, "\n## %s\n\n```\n%s\n```\n", p.command, p.synopsis)
		writeParagraphs(&body, p.text)
		var own []item
		var shared []string
		for _, option := range p.options {
			switch {
			case strings.HasSuffix(option.name, "--help"):
			case common[option]:
				shared = append(shared, "`"+longName(option)+"`")
			default:
				own = append(own, option)
			}
		}
		writeOptions(&body, own)
		if len(shared) > 0 {
			fmt.Fprintf(&body, "\n[Common options](#common-options): %s\n", strings.Join(shared, ", "))
		}
		if p.examples != "" {
			fmt.Fprintf(&body, "\nExamples:\n\n```\n%s\n```\n", p.examples)
		}
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%s| Command | Description |\n|---|---|\n%s\n## Overview\n", referenceIntro, &index)
	writeParagraphs(&out, pages[0].text)
	out.WriteString("\n## Common options\n")
	var options []item
	for _, p := range pages {
		for _, option := range p.options {
			if common[option] {
				options = append(options, option)
				delete(common, option)
			}
		}
	}
	writeOptions(&out, options)
	return out.String() + body.String()
}

// commonOptions returns the options that at least a third of the commands share. The reference
// describes them only once.
func commonOptions(pages []page) map[item]bool {
	counts, common := map[item]int{}, map[item]bool{}
	for _, p := range pages {
		for _, option := range p.options {
			counts[option]++
			if 3*counts[option] >= len(pages) {
				common[option] = true
			}
		}
	}
	return common
}

// longName returns "--output" for the option "-o, --output FORMAT".
func longName(option item) string {
	_, long, _ := strings.Cut(option.name, ", ")
	return strings.Fields(cmp.Or(long, option.name))[0]
}

func writeOptions(out *strings.Builder, options []item) {
	if len(options) > 0 {
		out.WriteString("\n| Option | Description |\n|---|---|\n")
	}
	for _, option := range options {
		fmt.Fprintf(out, "| `%s` | %s |\n", option.name, markdown(option.text))
	}
}

// writeParagraphs writes help text as Markdown. A paragraph with indented lines is kept verbatim.
func writeParagraphs(out *strings.Builder, text string) {
	for paragraph := range strings.SplitSeq(strings.Trim(text, "\n"), "\n\n") {
		if strings.Contains("\n"+paragraph, "\n ") {
			fmt.Fprintf(out, "\n```text\n%s\n```\n", paragraph)
		} else {
			fmt.Fprintf(out, "\n%s\n", markdown(paragraph))
		}
	}
}

// markdown escapes the characters of plain text that Markdown would interpret.
var markdown = strings.NewReplacer("|", `\|`, "<", "&lt;", "*", `\*`, "$", `\$`).Replace
