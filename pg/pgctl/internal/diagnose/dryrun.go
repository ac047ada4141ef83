package diagnose

import (
	"regexp"
	"strings"
)

// DryRun is the parsed output of pg_rewind --dry-run with debug messages enabled.
type DryRun struct {
	Fork        string          // the LSN at which the servers diverged
	Checkpoint  string          // the last common checkpoint, where recovery will start
	Timeline    string          // the timeline of that checkpoint
	Removed     map[string]bool // local WAL files that the rewind will remove
	Fetched     []string        // the files that the rewind will read on the source, whole or in part
	NotRequired bool            // pg_rewind reported that no rewind is required
}

var (
	forkPattern       = regexp.MustCompile(`diverged at WAL location ([0-9A-F]+/[0-9A-F]+) `)
	checkpointPattern = regexp.MustCompile(`last common checkpoint at ([0-9A-F]+/[0-9A-F]+) on timeline ([0-9]+)`)
	removedPattern    = regexp.MustCompile(`pg_wal/([0-9A-F]{24}) \(REMOVE\)`)
	// A file with the action NONE is listed only if some of its blocks are fetched.
	fetchedPattern = regexp.MustCompile(`^pg_rewind: (?:debug: )?(.+) \((?:COPY|COPY_TAIL|TRUNCATE|NONE)\)$`)
)

// Line parses one line of output.
func (f *DryRun) Line(text string) {
	if found := forkPattern.FindStringSubmatch(text); found != nil {
		f.Fork = found[1]
	}
	if found := checkpointPattern.FindStringSubmatch(text); found != nil {
		f.Checkpoint, f.Timeline = found[1], found[2]
	}
	if strings.Contains(text, "no rewind required") {
		f.NotRequired = true
	}
	if !strings.HasSuffix(text, ")") { // most lines name a block
		return
	}
	if found := fetchedPattern.FindStringSubmatch(text); found != nil {
		f.Fetched = append(f.Fetched, found[1])
	}
	if found := removedPattern.FindStringSubmatch(text); found != nil {
		if f.Removed == nil {
			f.Removed = make(map[string]bool)
		}
		f.Removed[found[1]] = true
	}
}
