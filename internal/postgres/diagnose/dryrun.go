package diagnose

import (
	"regexp"
	"strconv"
	"strings"
)

// DryRun is the parsed output of pg_rewind --dry-run with debug messages enabled.
type DryRun struct {
	Fork        string   // the LSN at which the servers diverged
	Checkpoint  string   // the last common checkpoint, where recovery will start
	Timeline    string   // the timeline of that checkpoint
	Fetched     []string // the files that the rewind will read on the source, whole or in part
	Size        uint64   // the number of bytes that the rewind will fetch
	NotRequired bool     // pg_rewind reported that no rewind is required
}

var (
	forkPattern       = regexp.MustCompile(`diverged at WAL location ([0-9A-F]+/[0-9A-F]+) `)
	checkpointPattern = regexp.MustCompile(`last common checkpoint at ([0-9A-F]+/[0-9A-F]+) on timeline ([0-9]+)`)
	sizePattern       = regexp.MustCompile(`need to copy (\d+) MB`)
	// A file with the action NONE is listed only if some of its blocks are fetched.
	fetchedPattern = regexp.MustCompile(`^pg_rewind: (?:debug: )?(.+) \((?:COPY|COPY_TAIL|TRUNCATE|NONE)\)$`)
)

// Line parses one line of output.
func (f *DryRun) Line(text string) {
	if found := forkPattern.FindStringSubmatch(text); found != nil {
		f.Fork = found[1]
	}
	if found := checkpointPattern.FindStringSubmatch(text); found != nil {
		f.Checkpoint = found[1]
		f.Timeline = found[2]
	}
	if strings.Contains(text, "no rewind required") {
		f.NotRequired = true
	}
	if !strings.HasSuffix(text, ")") { // most lines name a block
		return
	}
	if found := sizePattern.FindStringSubmatch(text); found != nil {
		megabytes, _ := strconv.ParseUint(found[1], 10, 40) // the pattern admits only digits
		f.Size = megabytes << 20
	}
	if found := fetchedPattern.FindStringSubmatch(text); found != nil {
		f.Fetched = append(f.Fetched, found[1])
	}
}
