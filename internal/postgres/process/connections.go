package process

import (
	"slices"
	"strings"
	"syscall"
)

// Connections returns the children of a postmaster that may serve a connection, including those whose
// login has not finished. It returns nil if the children are unknown.
func Connections(postmaster int) []int {
	return slices.DeleteFunc(Children(postmaster), func(pid int) bool {
		// A process has the postmaster's command line until its client has sent a startup message. The
		// title then includes the client, as "address(port)" or "[local]".
		title := strings.Join(arguments(pid), " ")
		return strings.HasPrefix(title, "postgres: ") && !strings.ContainsAny(title, "([")
	})
}

// Terminate asks processes to exit, without waiting for them.
func Terminate(pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGTERM) // the process may already have exited
	}
}
