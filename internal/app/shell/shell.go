// Package shell finds the programs that a shell command needs.
package shell

import (
	"context"
	"os/exec"
	"regexp"
)

var (
	quotedText  = regexp.MustCompile(`'[^']*'|"[^"]*"|\\.`)
	commandName = regexp.MustCompile(`(?:^|&&|\||;)\s*(?:\w+=\S*\s+)*([/\w][\w./-]*)(?:\s|$)`)
	// ownSearch matches the constructs that make a program's name depend on the rest of the command.
	ownSearch = regexp.MustCompile(`\bPATH=|\(\)|(^|[;&]\s*)(\.|source|cd|case)\s`)
)

// Programs returns the programs that a shell command runs, as far as it names them literally.
func Programs(command string) (names []string) {
	command = quotedText.ReplaceAllString(command, "?")
	if ownSearch.MatchString(command) {
		return nil
	}
	for _, match := range commandName.FindAllStringSubmatch(command, -1) {
		names = append(names, match[1])
	}
	return names
}

// Installed reports whether the shell can run a program.
func Installed(ctx context.Context, program string) bool {
	return exec.CommandContext(ctx, "/bin/sh", "-c", `command -v "$0"`, program).Run() == nil //nolint:gosec // the program is not run
}
