package host

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Device identifies the block device of a file system. The zero value is an unknown device.
type Device struct{ major, minor uint32 }

// DeviceOf returns the device that holds a path.
func DeviceOf(path string) Device {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil {
		return Device{}
	}
	id := uint64(stat.Dev) //nolint:unconvert // The type depends on the platform.
	return Device{unix.Major(id), unix.Minor(id)}
}

// Writes returns the number of writes that the device has completed. It returns false if Linux does not
// count them. It does not access the device.
func (d Device) Writes() (count uint64, known bool) {
	const writesCompleted = 4 // see Documentation/block/stat.rst in Linux
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", d.major, d.minor))
	fields := strings.Fields(string(text))
	if err != nil || len(fields) <= writesCompleted {
		return 0, false
	}
	count, err = strconv.ParseUint(fields[writesCompleted], 10, 64)
	return count, err == nil && count > 0 // A device with disabled statistics shows zero.
}
