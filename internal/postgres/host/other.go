//go:build !linux

package host

import (
	"errors"
	"io/fs"
	"os"
)

// MountPoints returns nothing on this platform. Comparing device numbers detects most mount points.
func MountPoints() ([]string, error) { return nil, nil }

// Boot returns "" because this platform has no boot ID.
func Boot() string { return "" }

// BirthTime returns "" because creation times are not supported on this platform.
func BirthTime(string) string { return "" }

// SyncData flushes a file.
func SyncData(file *os.File) error { return file.Sync() }

// SyncfsReportsErrors returns false because PostgreSQL does not use syncfs on this platform.
func SyncfsReportsErrors() bool { return false }

// ShareFile returns errors.ErrUnsupported because reflinks are supported only on Linux.
func ShareFile(string, string, fs.FileMode) error { return errors.ErrUnsupported }
