package host

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
)

// FreeSpace returns the number of bytes available to an unprivileged user on the file system that
// contains dir.
func FreeSpace(dir string) (uint64, error) {
	var found syscall.Statfs_t
	if err := syscall.Statfs(dir, &found); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return found.Bavail * uint64(found.Bsize), nil //nolint:gosec // the block size is positive; its type varies by platform
}

// LacksInodes reports whether the file system of dir is known to have room for only a few more files.
// A file system without a fixed number of inodes reports a total of zero.
func LacksInodes(dir string) bool {
	const minFree = 16
	var found syscall.Statfs_t
	return syscall.Statfs(dir, &found) == nil && found.Files > 0 && found.Ffree < minFree
}

// SizeOfFileSystem returns the size in bytes of the file system that contains path, or that would
// contain it once it is created.
func SizeOfFileSystem(path string) (uint64, error) {
	for {
		var found syscall.Statfs_t
		err := syscall.Statfs(path, &found)
		if err == nil {
			return found.Blocks * uint64(found.Bsize), nil //nolint:gosec // the block size is positive; its type varies by platform
		}
		parent := filepath.Dir(path)
		if !errors.Is(err, syscall.ENOENT) || parent == path {
			return 0, fmt.Errorf("could not get file system size of %s: %w", path, err)
		}
		path = parent
	}
}
