package host

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// SyncData flushes the content of a file, without the metadata that is not needed to read it.
func SyncData(file *os.File) error { return unix.Fdatasync(int(file.Fd())) }

// SyncfsReportsErrors reports whether syncfs returns I/O errors, which it does in Linux 5.8 and
// later.
func SyncfsReportsErrors() bool {
	var system unix.Utsname
	if unix.Uname(&system) != nil {
		return false
	}
	return isKernelSince(unix.ByteSliceToString(system.Release[:]), 5, 8)
}

// isKernelSince reports whether a kernel release, such as 5.10.0-28-amd64, is at least major.minor.
func isKernelSince(release string, major, minor int) bool {
	var version struct{ major, minor int }
	if _, err := fmt.Sscanf(release, "%d.%d", &version.major, &version.minor); err != nil {
		return false
	}
	return version.major > major || version.major == major && version.minor >= minor
}
