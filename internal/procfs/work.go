package procfs

import (
	"hash/crc32"
	"os"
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
	// An fsync transfers no bytes, but the process opens one file after another, and wakes up whenever
	// the disk completes a request. Wakeups count only during a wait for the disk, because a loop that
	// polls wakes up too.
	work += openFiles(pid)
	if stat.State == 'D' {
		work += sum(pid, "status", "voluntary_ctxt_switches")
	}
	return work
}

// Transferred returns the number of bytes that a process has read and written, or zero if that is
// unknown.
func Transferred(pid int) uint64 { return sum(pid, "io", "rchar", "wchar") }

// openFiles returns a checksum of the names of the files that a process has open.
func openFiles(pid int) (checksum uint64) {
	asOwner(pid, func() error {
		entries, err := os.ReadDir(Path(pid, "fd"))
		for _, entry := range entries {
			name, err := os.Readlink(Path(pid, "fd/"+entry.Name()))
			if os.IsPermission(err) {
				return err
			}
			if strings.HasPrefix(name, "/") { // not a socket or a pipe, which a retry would open again
				checksum += uint64(crc32.ChecksumIEEE([]byte(name)))
			}
		}
		return err
	})
	return checksum
}

// sum adds the given counters from a file whose lines have the form "name: value".
func sum(pid int, file string, names ...string) (total uint64) {
	var text []byte // an unreadable counter shows no progress
	asOwner(pid, func() (err error) {
		text, err = os.ReadFile(Path(pid, file))
		return err
	})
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
