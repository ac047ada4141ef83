package diagnose

import (
	"errors"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/process"
)

var noConnectionSlot = regexp.MustCompile(`FATAL: +(remaining connection slots are reserved|sorry, too many clients|too many connections for)`)

// NoConnectionSlot reports whether a tool failed because the server had reached a connection limit.
func NoConnectionSlot(err error) bool {
	failed, exited := errors.AsType[*process.ToolError](err)
	return exited && noConnectionSlot.MatchString(failed.Output)
}

// RewindImpossible reports whether pg_rewind failed for a reason that a retry cannot fix: the
// timelines have no common ancestor, required local WAL is missing, or the servers are
// incompatible. It examines only the final error, because a dry run logs the name of every file
// that it receives.
func RewindImpossible(output string) bool {
	reason := process.LastLine(output)
	for _, pattern := range []string{
		"could not find common ancestor",
		"could not find previous WAL record",
		"could not read WAL record",
		"source and target clusters are from different systems",
		"clusters are not compatible with this version of pg_rewind",
		"target server needs to use either data checksums or",
		"requested WAL segment",
		".history\"",
	} {
		if strings.Contains(reason, pattern) {
			return true
		}
	}
	return false
}
