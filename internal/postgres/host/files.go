package host

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/pg"
)

// WriteFile atomically replaces the file at path, so that a crash leaves either the old or the new
// content. It writes and fsyncs a temporary file, renames it, and fsyncs the directory. The file is
// owned by the server's user and has mode 0600.
func (u User) WriteFile(path string, data []byte) (err error) {
	defer u.Effects.Begin("write " + filepath.Base(path))()
	temporary := path + ".pghad.tmp" // not plain .tmp, which ALTER SYSTEM uses
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("could not write %s: %w", path, FileFault(path, err)), RemoveIfExists(temporary))
		}
	}()
	if err := RemoveIfExists(temporary); err != nil {
		return err
	}
	if err := durable.Create(temporary, data); err != nil {
		return err
	}
	if err := u.Own(temporary); err != nil {
		return err
	}
	if err := u.Effects.Run("rename "+filepath.Base(temporary), func() error { return os.Rename(temporary, path) }); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// MakeDir creates a directory owned by the server's user. An existing directory is left unchanged.
func (u User) MakeDir(path string, mode fs.FileMode) error {
	defer u.Effects.Begin("make " + filepath.Base(path))()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // parents must be searchable by the server's user
		return fmt.Errorf("could not create parent directory of %s: %w", path, FileFault(filepath.Dir(path), err))
	}
	err := os.Mkdir(path, mode)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("could not create directory %s: %w", path, FileFault(path, err))
	}
	if err := u.Own(path); err != nil {
		return fmt.Errorf("could not change owner of directory %s to %s: %w", path, u.Name, err)
	}
	return nil
}

// TakeDir creates a directory if necessary and gives it the owner and permissions that PostgreSQL
// requires.
func (u User) TakeDir(path string) error {
	if err := u.MakeDir(path, 0o700); err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.Mode().Perm()&0o027 != 0 {
		if err := os.Chmod(path, 0o700); err != nil { //nolint:gosec // a directory needs the execute bit
			return fmt.Errorf("could not change mode of directory %s to 0700: %w", path, FileFault(path, err))
		}
	}
	if err := u.Own(path); err != nil {
		return fmt.Errorf("could not change owner of directory %s to %s: %w", path, u.Name, err)
	}
	return nil
}

// SyncDir makes renames and removals in a directory durable.
func SyncDir(path string) error {
	if err := durable.SyncDir(path); err != nil {
		return fmt.Errorf("fsync directory %s: %w", path, err)
	}
	return nil
}

// RemoveIfExists removes a file if it exists.
func RemoveIfExists(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// RemoveDurably removes a file if it exists and fsyncs its directory.
func (u User) RemoveDurably(path string) error {
	defer u.Effects.Begin("remove " + filepath.Base(path))()
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// Exists reports whether path exists. After an error, the file may or may not exist.
func Exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// BesidePrefix is the name prefix of the directories that pghad keeps inside a data directory but
// that are not part of the data.
const BesidePrefix = "pgsql_tmp.pghad."

// DiscardedDir is the directory that holds discarded data inside a directory that cannot be renamed.
const DiscardedDir = BesidePrefix + "discarded"

// SetAsidePrefixes are the name prefixes of the directories that hold the data from before a
// replacement, and the data of a void one.
var SetAsidePrefixes = []string{BesidePrefix + "former-", BesidePrefix + "void-"}

// isRetained reports whether a directory entry holds data that was set aside or discarded.
func isRetained(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return name == DiscardedDir || slices.ContainsFunc(SetAsidePrefixes, hasPrefix)
}

// IsEmptyDir reports whether path is missing or is an empty directory. It ignores data that was
// retained inside the directory, and the working directories of upgrades and restores.
func IsEmptyDir(path string) (bool, error) {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !isRetained(e.Name()) && e.Name() != SeedDir && !strings.HasPrefix(e.Name(), MadeDir)
	}), err
}

// SeedDir holds the files that replicas need after an upgrade. MadeDir starts the names of the
// directories in which new data is built.
const SeedDir, MadeDir = BesidePrefix + "seed", BesidePrefix + "made"

// Rename renames a directory. The rename is durable if both paths have the same parent.
func (u User) Rename(from, to string) error {
	defer u.Effects.Begin("rename " + filepath.Base(from) + " to " + filepath.Base(to))()
	if err := os.Rename(from, to); err != nil {
		return FileFault(from, err)
	}
	return SyncDir(filepath.Dir(to))
}

// RemoveAll removes a directory and everything in it.
func (u User) RemoveAll(path string) error {
	defer u.Effects.Begin("remove " + filepath.Base(path))()
	return os.RemoveAll(path)
}

// EmptyDir removes the contents of a directory, if it exists, except for retained data.
func (u User) EmptyDir(path string) error {
	if err := u.RemoveContent(path, isRetained); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// CopyFile copies a small file if it exists. The copy gets the same owner and mode as with
// WriteFile.
func (u User) CopyFile(to, from string) error {
	data, err := os.ReadFile(from) //nolint:gosec // the path is in a configured directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return u.WriteFile(to, data)
}

// StateFile is a small JSON file in the state directory. Callers may also use the file's absence as
// information. Without NewStateFile, the file belongs to the user of this process.
type StateFile[T any] struct {
	user   User
	Path   string
	Remedy string // remedy if the file is corrupt; by default, to remove or rename it
}

// NewStateFile returns the state file at path. It is written with the server's user as its owner.
func NewStateFile[T any](user User, path string) StateFile[T] {
	return StateFile[T]{user: user, Path: path}
}

// Read returns the file's content and whether the file exists.
func (n StateFile[T]) Read() (value T, found bool, err error) {
	data, err := os.ReadFile(n.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return value, false, nil
	}
	if err != nil {
		return value, false, err
	}
	if err := json.Unmarshal(data, &value); err != nil {
		return value, false, fmt.Errorf("could not read %s: %w (%w): %s", n.Path, ErrDamaged, err, cmp.Or(n.Remedy, "remove or rename it"))
	}
	return value, true, nil
}

// ErrDamaged indicates that a file exists but cannot be parsed. A power failure can leave a file
// empty or truncated on a disk that does not honor fsync.
var ErrDamaged = errors.New("file is corrupt")

// Write durably replaces the file.
func (n StateFile[T]) Write(value T) error { return n.WriteWith(value, n.user.WriteFile) }

// WriteWith is like Write for a file that needs another owner or mode. The replace function must be
// atomic and durable.
func (n StateFile[T]) WriteWith(value T, replace func(path string, data []byte) error) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return fmt.Errorf("could not encode %s: %w", n.Path, err)
	}
	return replace(n.Path, append(data, '\n'))
}

// Remove durably removes the file.
func (n StateFile[T]) Remove() error { return n.user.RemoveDurably(n.Path) }

// FileFault converts a disk-full or permission error into a *pg.FaultError. It returns other errors
// unchanged.
func FileFault(path string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return &pg.FaultError{Kind: pg.ErrDiskFull, Path: path, Err: err, Remedy: "free up space on the file system"}
	case errors.Is(err, syscall.EROFS):
		return &pg.FaultError{Kind: pg.ErrPermission, Path: path, Err: err, Remedy: "check the kernel log for disk errors, and mount the file system for writing"}
	case errors.Is(err, fs.ErrPermission):
		return &pg.FaultError{Kind: pg.ErrPermission, Path: path, Err: err, Remedy: "give this process's user read and write access"}
	}
	return err
}

// CopyDurably copies a file to a new file with mode 0600 and fsyncs the copy.
func CopyDurably(to, from string) error { return CopyPrefix(to, from, 0o600, -1) }

// CopyPrefix copies the given number of bytes of a file to a new file, or all of them if length is
// negative, and fsyncs the copy. The copy has the full size, with a hole for the rest. Linux uses
// reflinks if the file system supports them.
func CopyPrefix(to, from string, mode fs.FileMode, length int64) error {
	source, err := os.Open(from) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	defer source.Close() //nolint:errcheck // opened read-only
	info, err := source.Stat()
	if err != nil {
		return err
	}
	if length < 0 {
		length = info.Size()
	}
	created, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return err
	}
	if _, err := io.CopyN(created, source, length); err != nil {
		return errors.Join(err, created.Close())
	}
	if err := created.Truncate(info.Size()); err != nil {
		return errors.Join(err, created.Close())
	}
	return errors.Join(created.Sync(), created.Close())
}

// MoveContent moves the entries of a directory, one at a time, to another directory on the same
// file system. It skips the entries for which keep returns true, and does nothing if the source
// does not exist.
func (u User) MoveContent(from, to string, keep func(name string) bool) error {
	entries, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		if keep(name) {
			continue
		}
		move := func() error { return os.Rename(filepath.Join(from, name), filepath.Join(to, name)) }
		if err := u.Effects.Run("move "+name, move); err != nil {
			return FileFault(from, err)
		}
	}
	if err := SyncDir(to); err != nil {
		return err
	}
	// The removal of the entries must not become durable before their new names.
	return SyncDir(from)
}

// RemoveContent removes the entries of a directory, except those for which keep returns true.
func (u User) RemoveContent(dir string, keep func(name string) bool) error {
	defer u.Effects.Begin("empty " + filepath.Base(dir))()
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !keep(entry.Name()) {
			if err := os.RemoveAll(filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	return SyncDir(dir)
}

// ReadIfExists reads a small file. It returns "" if the file does not exist.
func ReadIfExists(path string) (string, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the path is in a configured directory
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("could not read %s: %w", path, FileFault(path, err))
	}
	return string(text), nil
}
