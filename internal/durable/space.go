package durable

import (
	"fmt"
	"syscall"
)

// Space returns the size of the file system that contains dir, and the number of bytes on it that
// are available to an unprivileged user.
func Space(dir string) (free, size uint64, err error) {
	var found syscall.Statfs_t
	if err := syscall.Statfs(dir, &found); err != nil {
		return 0, 0, fmt.Errorf("could not determine the free space in %s: %w", dir, err)
	}
	block := uint64(found.Bsize)                                   //nolint:gosec // never negative
	return uint64(found.Bavail) * block, found.Blocks * block, nil //nolint:unconvert // the type depends on the platform
}

// LowSpacePercent is the share of a file system that should stay free; see LowSpace.
const LowSpacePercent = 10

// LowSpace returns the free space below which a file system of the given size is nearly full.
func LowSpace(size uint64) uint64 {
	const ample = 20 << 30
	return min(size/100*LowSpacePercent, ample)
}
