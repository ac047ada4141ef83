package host

import (
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/internal/durable"
)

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
		_, size, err := durable.Space(path)
		parent := filepath.Dir(path)
		if !errors.Is(err, fs.ErrNotExist) || parent == path {
			return size, err
		}
		path = parent
	}
}
