package guard

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"
)

// lockUsedPages holds the flags for mlockall: lock current and future mappings, each page on first
// use. Go reserves far more memory than it uses.
const lockUsedPages = 1 | 2 | 4 // MCL_CURRENT, MCL_FUTURE, MCL_ONFAULT

// lockMemory ensures that the guard does not wait for a disk when it has to act. It reads the whole
// executable into memory, and prevents used pages from being swapped out. The second part needs
// RLIMIT_MEMLOCK to cover all reserved address space, so the first must not depend on it.
func lockMemory() error {
	_, _, errno := syscall.Syscall(syscall.SYS_MLOCKALL, lockUsedPages, 0, 0)
	if err := lockExecutable(); err != nil {
		return err
	}
	if errno != 0 {
		return fmt.Errorf("only the executable is locked: %w", errno)
	}
	return nil
}

func lockExecutable() error {
	executable, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return fmt.Errorf("could not locate executable: %w", err)
	}
	maps, err := os.Open("/proc/self/maps")
	if err != nil {
		return fmt.Errorf("could not locate executable: %w", err)
	}
	defer maps.Close() //nolint:errcheck // read only
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		begin, end, is := mappingOf(lines.Text(), executable)
		if !is {
			continue
		}
		if _, _, errno := syscall.Syscall(syscall.SYS_MLOCK, begin, end-begin, 0); errno != 0 {
			return fmt.Errorf("could not lock executable in memory: %w", errno)
		}
	}
	return nil
}

// mappingOf parses a line of the form "begin-end mode offset device inode path".
func mappingOf(line, path string) (begin, end uintptr, is bool) {
	fields := strings.Fields(line)
	if len(fields) < 6 || !strings.HasSuffix(line, " "+path) {
		return 0, 0, false
	}
	from, to, _ := strings.Cut(fields[0], "-")
	first, err := strconv.ParseUint(from, 16, 8*int(unsafe.Sizeof(begin)))
	last, errLast := strconv.ParseUint(to, 16, 8*int(unsafe.Sizeof(end)))
	return uintptr(first), uintptr(last), err == nil && errLast == nil && first < last
}
