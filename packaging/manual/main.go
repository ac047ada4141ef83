// Command manual generates the man pages and shell completions for the pghad packages. The text
// comes from the help output of the programs.
package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/cli"
)

func main() {
	var about edition
	dir := flag.String("dir", "", "existing output `directory`")
	guard := flag.String("guard", "", "`path` of a pghad-guard binary that runs on this host")
	flag.StringVar(&about.version, "version", "", "pghad `version` to show in the pages")
	flag.StringVar(&about.date, "date", "", "release `date`, such as 2026-05-01")
	flag.Parse()
	if err := errors.Join(writePages(*dir, *guard, about), writeCompletions(*dir)); err != nil {
		fmt.Fprintf(os.Stderr, "manual: %v\n", err)
		os.Exit(1)
	}
}

// writePages writes one man page for each pghad command, one for the configuration file, and one
// for pghad-guard.
func writePages(dir, guard string, about edition) error {
	pages := commandPages(cli.Command())
	page, err := guardPage(guard)
	if err != nil {
		return err
	}
	for _, page := range append(pages, page) {
		path := filepath.Join(dir, fmt.Sprintf("%s.%d", page.name, page.section))
		if err := os.WriteFile(path, []byte(page.roff(about)), 0o644); err != nil { //nolint:gosec // man pages are world-readable
			return fmt.Errorf("could not write man page: %w", err)
		}
	}
	return nil
}

// commandPages returns the pages for a command and all of its visible subcommands. A help topic
// becomes the page for the configuration file.
func commandPages(cmd *cobra.Command) []page {
	cmd.InitDefaultHelpFlag()
	cmd.InitDefaultVersionFlag()
	name := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
	own := page{
		name: name, command: cmd.CommandPath(), section: 1, short: cmd.Short, synopsis: cmd.UseLine(), text: cmp.Or(cmd.Long, cmd.Short),
		options: flagItems(strings.ReplaceAll(cmd.LocalFlags().FlagUsages(), "[=true|false]", "")), examples: cmd.Example,
	}
	if cmd.HasParent() {
		own.seeAlso = append(own.seeAlso, strings.ReplaceAll(cmd.Parent().CommandPath(), " ", "-")+"(1)")
	}
	var below []page
	for _, sub := range cmd.Commands() {
		switch {
		case sub.IsAdditionalHelpTopicCommand():
			below = append(below, page{
				name: name + ".yaml", section: 5, short: sub.Short, synopsis: "/etc/" + name + ".yaml", text: sub.Long, seeAlso: []string{name + "(1)"},
			})
			own.seeAlso = append(own.seeAlso, name+".yaml(5)")
		case sub.IsAvailableCommand():
			below = append(below, commandPages(sub)...)
			own.commands = append(own.commands, item{sub.Name(), sub.Short})
			own.seeAlso = append(own.seeAlso, name+"-"+sub.Name()+"(1)")
		}
	}
	return append([]page{own}, below...)
}

// guardPage builds the page for pghad-guard from its help output, which must start with
// "pghad-guard is ...". It appends the flags of the run and serve commands.
func guardPage(program string) (page, error) {
	help, err := output(program, "help")
	if err != nil {
		return page{}, err
	}
	name, short, _ := strings.Cut(help, " is ")
	short, _, _ = strings.Cut(short, ".")
	made := page{name: name, section: 1, short: short, synopsis: name + " COMMAND [flags]", text: help, seeAlso: []string{"pghad(1)"}}
	for _, command := range []string{"run", "serve"} {
		flags, err := output(program, command, "-h")
		if err != nil {
			return page{}, err
		}
		_, flags, _ = strings.Cut(flags, "\n")
		made.text += "\nFlags for " + command + ":\n\n" + flags
	}
	return made, nil
}

// output runs a program and returns its combined standard output and standard error.
func output(program string, args ...string) (string, error) {
	out, err := exec.CommandContext(context.Background(), program, args...).CombinedOutput() //nolint:gosec // the binary is built by scripts/package
	if err != nil {
		return "", fmt.Errorf("could not get help text from %s: %w: %s", program, err, out)
	}
	return string(out), nil
}

// writeCompletions writes the output of "pghad completion" to the file names that the shells
// expect.
func writeCompletions(dir string) error {
	for shell, name := range map[string]string{"bash": "pghad", "zsh": "_pghad", "fish": "pghad.fish"} {
		var text bytes.Buffer
		streams := cli.Streams{In: os.Stdin, Out: &text, Err: os.Stderr}
		if code := cli.Run(context.Background(), []string{"completion", shell}, streams); code != 0 {
			return fmt.Errorf("pghad completion %s exited with status %d", shell, code)
		}
		if err := os.WriteFile(filepath.Join(dir, name), text.Bytes(), 0o644); err != nil { //nolint:gosec // completions are world-readable
			return fmt.Errorf("could not write %s completion: %w", shell, err)
		}
	}
	return nil
}
