package host

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// ShareFile creates a reflink, which is a copy that shares its blocks with the source until either
// file is modified.
func ShareFile(to, from string, mode fs.FileMode) error {
	source, err := os.Open(from) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	defer source.Close()                                                     //nolint:errcheck // opened read-only
	created, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	err = unix.IoctlFileClone(int(created.Fd()), int(source.Fd()))
	return errors.Join(err, created.Close())
}
