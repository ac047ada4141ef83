package daemon

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// trimExecutable releases the resident pages of the executable. Most of them are used only by other
// commands, by the embedded etcd or at startup. Pages that are needed again are faulted in from the
// page cache.
func trimExecutable() error {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return fmt.Errorf("could not find executable: %w", err)
	}
	smaps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return fmt.Errorf("could not read memory mappings: %w", err)
	}
	defer smaps.Close() //nolint:errcheck // read only
	for _, m := range cleanMappings(smaps, program) {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, m.begin, m.end-m.begin, unix.MADV_DONTNEED); errno != 0 {
			return fmt.Errorf("madvise: %w", errno)
		}
	}
	return nil
}

// mapping is a range of the address space.
type mapping struct{ begin, end uintptr }

// cleanMappings parses the content of /proc/PID/smaps and returns the unmodified read-only mappings
// of the given executable. Their pages are safe to discard, because they can be read from the file
// again.
func cleanMappings(smaps io.Reader, program string) []mapping {
	var found []mapping
	at := mapping{}
	clean := false
	take := func() {
		if clean {
			found = append(found, at)
		}
	}
	for lines := bufio.NewScanner(smaps); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) == 0 {
			continue
		}
		if !strings.HasSuffix(fields[0], ":") { // begin-end mode offset device inode path
			take()
			at, clean = parseMapping(fields)
			clean = clean && strings.HasSuffix(lines.Text(), " "+program)
			continue
		}
		switch fields[0] {
		case "Anonymous:", "Locked:", "Swap:": // A modified page is counted as anonymous.
			clean = clean && len(fields) > 1 && fields[1] == "0"
		}
	}
	take()
	return found
}

// parseMapping parses the first line of an smaps entry. It reports whether the mapping is valid and
// read-only.
func parseMapping(fields []string) (mapping, bool) {
	if len(fields) < 6 {
		return mapping{}, false
	}
	from, to, _ := strings.Cut(fields[0], "-")
	begin, err := strconv.ParseUint(from, 16, strconv.IntSize)
	end, errEnd := strconv.ParseUint(to, 16, strconv.IntSize)
	whole := err == nil && errEnd == nil && begin < end
	return mapping{uintptr(begin), uintptr(end)}, whole && strings.HasPrefix(fields[1], "r") && !strings.Contains(fields[1], "w")
}
