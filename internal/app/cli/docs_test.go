package cli_test

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/cli"
)

var (
	codeBlock  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode = regexp.MustCompile("`[^`\n]+`")
	comment    = regexp.MustCompile(`(?m)(^|\s)#.*$`)
	written    = regexp.MustCompile("(?:^|[\\s(/\"`])" + `pghad ([a-z][^\n#|)` + "`" + `]*)`)
)

// TestCommandsInDocs verifies that every command and flag mentioned in the documentation exists.
func TestCommandsInDocs(t *testing.T) {
	t.Parallel()
	root, seen := commands(), 0
	for _, page := range pages(t) {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		blocks := codeBlock.FindAllString(string(text), -1)
		code := strings.Join(append(blocks, inlineCode.FindAllString(codeBlock.ReplaceAllString(string(text), ""), -1)...), "\n")
		for _, line := range written.FindAllStringSubmatch(comment.ReplaceAllString(code, ""), -1) {
			words := strings.Fields(line[1])
			cmd, _, err := root.Find(words)
			require.NoError(t, err, "%s: pghad %s", page, line[1])
			require.True(t, cmd.HasParent(), "%s: there is no command: pghad %s", page, line[1])
			seen++
			for _, word := range words {
				if word == "--" {
					break // the remaining arguments belong to another program
				}
				word = strings.TrimRight(word, `",;.`)
				name, _, _ := strings.Cut(strings.TrimLeft(word, "-["), "=")
				switch {
				case strings.HasPrefix(word, "--") && name != "":
					require.NotNil(t, cmd.Flag(name), "%s: %s has no flag --%s: pghad %s", page, cmd.CommandPath(), name, line[1])
				case strings.HasPrefix(word, "-") && len(name) == 1:
					require.NotNil(t, cmd.Flags().ShorthandLookup(name), "%s: %s has no flag -%s: pghad %s", page, cmd.CommandPath(), name, line[1])
				}
			}
		}
	}
	require.Greater(t, seen, 100, "too few commands found in the documentation")
}

func pages(t *testing.T) (pages []string) {
	t.Helper()
	for _, pattern := range []string{"*.md", "docs/*.md", "examples/*/*.md"} {
		found, err := filepath.Glob("../../../" + pattern)
		require.NoError(t, err)
		pages = append(pages, found...)
	}
	return pages
}

var (
	// commandLine matches the arguments of a complete command: one in a code block, or inline after sudo.
	commandLine = regexp.MustCompile(`(?m)(?:^ *(?:\$ )?|&& |\| |\$\(|sudo (?:-u \w+ )?)pghad ((?:'[^'\n]*'|"[^"\n]*"|[^\n'"|&;<>)` + "`" + `])+)`)
	shellWord   = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
)

// parseCommand checks a command line with the real command tree, without running it.
func parseCommand(line string) error {
	words := shellWord.FindAllString(line, -1)
	for i, word := range words {
		words[i] = strings.NewReplacer(`'`, "", `"`, "").Replace(word)
	}
	cmd, rest, err := commands().Find(words)
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag()
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return errors.Join(cmd.ValidateArgs(cmd.Flags().Args()), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}

// TestCommandLinesParse verifies the values, arguments and required flags of every documented command line.
func TestCommandLinesParse(t *testing.T) {
	t.Parallel()
	for _, wrong := range []string{"init --cluster a", "upgrade --to x", "join", "dsn --proxy --pgbouncer", "proxy"} {
		require.Error(t, parseCommand(wrong), wrong)
	}
	seen := 0
	for _, page := range pages(t) {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		code := codeBlock.FindAllString(strings.ReplaceAll(string(text), "\\\n", ""), -1)
		code = append(code, inlineCode.FindAllString(strings.ReplaceAll(codeBlock.ReplaceAllString(string(text), ""), "\n", " "), -1)...)
		for _, line := range commandLine.FindAllStringSubmatch(comment.ReplaceAllString(strings.Join(code, "\n"), ""), -1) {
			if isSynopsis := regexp.MustCompile(`\[flags\]|\[OPTION|COMMAND`).MatchString(line[1]); isSynopsis {
				continue
			}
			if seen++; parseCommand(line[1]) != nil {
				t.Errorf("%s: pghad %s: %v", page, line[1], parseCommand(line[1]))
			}
		}
	}
	require.Greater(t, seen, 150, "too few command lines found in the documentation")
}

func commands() *cobra.Command {
	root := cli.Command()
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpCmd()
	return root
}

// TestCommandsInMessages verifies that every command and flag mentioned in a message, log line or
// help text exists.
func TestCommandsInMessages(t *testing.T) {
	t.Parallel()
	root, seen := commands(), 0
	named := regexp.MustCompile(`pghad ([a-z][a-z-]*)((?: (?:--)?[a-z][a-z-]*)*)`)
	installed := regexp.MustCompile(`/usr/share/doc/pghad/(\S+\.md)`)
	look := func(path, text string) {
		for _, page := range installed.FindAllStringSubmatch(text, -1) {
			require.FileExists(t, "../../../"+page[1], path)
		}
		for _, found := range named.FindAllStringSubmatch(text, -1) {
			cmd, _, err := root.Find(found[1:2])
			if err != nil || !cmd.HasParent() {
				continue // ordinary prose, such as "pghad runs"
			}
			seen++
			for n, word := range strings.Fields(found[2]) {
				cmd.InitDefaultHelpFlag()
				flag, is := strings.CutPrefix(word, "--")
				switch {
				case is && cmd.Flag(flag) == nil:
					t.Errorf("%s: %s has no flag --%s: %s", path, cmd.CommandPath(), flag, found[0])
				case !is && n == 0 && cmd.HasSubCommands():
					below, _, err := cmd.Find([]string{word})
					if err != nil || below == cmd {
						t.Errorf("%s: there is no command: %s", path, found[0])
					}
					cmd = below
				}
			}
		}
	}
	for _, dir := range []string{"cmd", "dcs", "ha", "internal", "pg"} {
		require.NoError(t, filepath.WalkDir("../../../"+dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(node ast.Node) bool {
				if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
					text, err := strconv.Unquote(literal.Value)
					require.NoError(t, err)
					look(path, text)
				}
				return true
			})
			return nil
		}))
	}
	require.Greater(t, seen, 100, "too few commands found in messages")
}
