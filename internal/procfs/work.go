package procfs

import (
	"strconv"
	"strings"
	"time"
)

// Work returns a value that changes while a process gets something done. It stays the same while
// the process is idle, polls, is suspended, or waits for a disk that does not respond. Only the
// owner of the process and root can see its I/O. Work returns zero if there is no such process.
func Work(pid int) uint64 {
	// A loop that only polls takes minutes to use a slice of CPU time or to read a block.
	const slice, block = 250 * time.Millisecond, 8192
	stat, err := Read(pid)
	if err != nil {
		return 0
	}
	work := uint64(stat.CPU/slice) + Transferred(pid)/block //nolint:gosec // CPU time is not negative
	// An fsync transfers no bytes, but the process wakes up whenever the disk completes a request.
	// Wakeups count only during a wait for the disk, because a loop that polls wakes up too.
	if stat.State == 'D' {
		work += sum(pid, "status", "voluntary_ctxt_switches")
	}
	return work
}

// Transferred returns the number of bytes that a process has read and written, or zero if that is
// unknown.
func Transferred(pid int) uint64 { return sum(pid, "io", "rchar", "wchar") }

// sum adds the given counters from a file whose lines have the form "name: value".
func sum(pid int, file string, names ...string) (total uint64) {
	text, _ := readPrivate(pid, file) // an unreadable counter shows no progress
	for line := range strings.Lines(string(text)) {
		for _, name := range names {
			if value, found := strings.CutPrefix(line, name+":"); found {
				n, _ := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
				total += n
			}
		}
	}
	return total
}
