package process

import (
	"slices"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/procfs"
)

// EndArchiving terminates the archive command that the postmaster's archiver is running, and
// reports whether there was one. If the server is shutting down, the archiver then exits.
func EndArchiving(postmaster int) bool {
	command := ArchiveCommand(postmaster)
	for _, pid := range command {
		_ = syscall.Kill(pid, syscall.SIGTERM) // the process may already have exited
	}
	return len(command) > 0
}

// ArchiveCommand returns the processes of the command that the postmaster's archiver is running.
func ArchiveCommand(postmaster int) []int {
	children := map[int][]int{}
	for _, p := range procfs.All() {
		if p.Alive() {
			children[p.Parent] = append(children[p.Parent], p.PID)
		}
	}
	archiver := slices.IndexFunc(children[postmaster], func(pid int) bool {
		title := arguments(pid)
		return len(title) > 0 && strings.HasPrefix(title[0], "postgres: ") && strings.Contains(title[0]+" ", "archiver ")
	})
	if archiver < 0 {
		return nil
	}
	command := children[children[postmaster][archiver]]
	for i := 0; i < len(command); i++ { // the slice grows to include all descendants
		command = append(command, children[command[i]]...)
	}
	return command
}
