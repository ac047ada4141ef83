package diagnose

import "strings"

// AbortedForLimits reports whether a log shows that a standby of PostgreSQL 14 or later has exited
// without a pause, because a parameter such as max_connections is lower than its WAL requires.
func AbortedForLimits(log string) bool {
	return strings.Contains(log, "recovery aborted because of insufficient parameter settings") &&
		!strings.Contains(log, "recovery has paused")
}
