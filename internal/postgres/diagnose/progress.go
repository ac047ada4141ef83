package diagnose

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var (
	progressPattern = regexp.MustCompile(`^\s*(\d+)/(\d+) kB \(`)
	chunkPattern    = regexp.MustCompile(`received chunk for file "(.*)", offset (\d+), size (\d+)$`)
)

// CopyProgress parses a progress line of pg_basebackup or pg_rewind, such as "1234/5678 kB (21%)
// copied". The results are in bytes.
func CopyProgress(text string) (done, total uint64, ok bool) {
	found := progressPattern.FindStringSubmatch(text)
	if found == nil {
		return 0, 0, false
	}
	done, errDone := strconv.ParseUint(found[1], 10, 50)
	total, errTotal := strconv.ParseUint(found[2], 10, 50)
	return done << 10, total << 10, errDone == nil && errTotal == nil
}

// ReceivedChunk parses the debug message in which pg_rewind reports a write to its target.
func ReceivedChunk(text string) (path string, offset, size int64, ok bool) {
	found := chunkPattern.FindStringSubmatch(text)
	if found == nil {
		return "", 0, 0, false
	}
	offset, errOffset := strconv.ParseInt(found[2], 10, 64)
	size, errSize := strconv.ParseInt(found[3], 10, 64)
	return found[1], offset, size, errors.Join(errOffset, errSize) == nil
}

// WriteCount compares the writes that pg_rewind lists in its debug messages with the amount that it
// reports as its progress.
type WriteCount struct {
	listed   uint64 // bytes
	reported uint64 // bytes, rounded down to a kilobyte
	finished bool   // pg_rewind has copied all files
}

// Line parses one line of output.
func (c *WriteCount) Line(text string) {
	// After its final report, pg_rewind writes backup_label. It counts that write without listing
	// it, and reports its progress once more if a new second has begun.
	if strings.HasSuffix(text, "creating backup label and updating control file") {
		c.finished = true
	}
	if done, _, found := CopyProgress(text); found && !c.finished {
		c.reported = done
	}
	if _, _, size, found := ReceivedChunk(text); found {
		c.listed += uint64(size) //nolint:gosec // the pattern admits only digits
	}
}

// Check returns an error unless the listed writes add up to the reported amount.
func (c *WriteCount) Check() error {
	if c.listed == 0 || c.listed>>10 != c.reported>>10 {
		return fmt.Errorf("pg_rewind copied %d kB, but its messages account for %d kB", c.reported>>10, c.listed>>10)
	}
	return nil
}
