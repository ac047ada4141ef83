package setup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file edits the configuration files of an earlier server.

// noticeStart begins each line of the notice in a file that is no longer read.
const noticeStart = "# pghad: "

// MarkUnread puts a notice at the top of a configuration file that the node's server does not read.
func (p Place) MarkUnread(path, dataDir string) error {
	notice := noticeStart + "THE SERVER IN " + dataDir + " NO LONGER READS THIS FILE.\n" +
		noticeStart + "Change its settings and access rules with pghad edit-config, or in " + p.File + ".\n"
	return changeNotice(path, func(text string) string { return notice + WithoutNotice(text) })
}

// MarkRead undoes MarkUnread.
func MarkRead(path string) error { return changeNotice(path, WithoutNotice) }

// WithoutNotice returns the content that a file had before MarkUnread.
func WithoutNotice(text string) string {
	for strings.HasPrefix(text, noticeStart) {
		_, text, _ = strings.Cut(text, "\n")
	}
	return text
}

// CanMark reports whether MarkUnread has the rights for a file.
func CanMark(path string) bool {
	resolved, err := filepath.EvalSymlinks(path)
	return err == nil && (IsOwn(resolved) || host.Within(resolved, DebianConfigDir))
}

// IsOwn reports whether a file belongs to the node's user, who can also replace it.
func IsOwn(path string) bool {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	info, err := os.Stat(resolved)
	if err != nil {
		return false
	}
	uid, _ := ownerOf(info)
	return uid == os.Geteuid() && unix.Access(filepath.Dir(resolved), unix.W_OK) == nil
}

// changeNotice is like Rewrite, but also changes root's files in DebianConfigDir. The user postgres can
// name any file in the server's configuration, and can put links into that directory. Root therefore
// adds and removes only comments, and follows no link that leads out of the directory.
func changeNotice(path string, change func(text string) string) error {
	resolved, _ := filepath.EvalSymlinks(path) // Rewrite reports an error.
	name, inDebianDir := strings.CutPrefix(resolved, DebianConfigDir+"/")
	if !inDebianDir || IsOwn(resolved) {
		return Rewrite(path, change)
	}
	return osuser.AsRoot(func() error { return rewriteIn(DebianConfigDir, name, change) })
}

// Rewrite changes a file, if it exists, and keeps its mode, its owner and any link to it. It does not use
// the rights of root.
func Rewrite(path string, change func(text string) string) error {
	resolved, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return rewriteIn(filepath.Dir(resolved), filepath.Base(resolved), change)
}

// rewriteIn atomically replaces a regular file below a directory, which it does not leave.
func rewriteIn(dir, name string, change func(text string) string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // the directory is only read
	old, info, err := readRegular(root, name)
	if err != nil {
		return err
	}
	text := change(old)
	if text == old {
		return nil
	}
	draft := name + ".pghad-new" // include_dir ignores this suffix.
	defer root.Remove(draft)     //nolint:errcheck // it is gone after the rename
	if err := writeLike(root, draft, text, info); err != nil {
		return err
	}
	if err := root.Rename(draft, name); err != nil {
		return err
	}
	parent, err := root.OpenFile(filepath.Dir(name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close() //nolint:errcheck // Sync reports the errors
	return parent.Sync()
}

// readRegular returns the content and the attributes of the same file, even if its name is reused.
func readRegular(root *os.Root, name string) (string, fs.FileInfo, error) {
	file, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", nil, err
	}
	defer file.Close() //nolint:errcheck // the file is only read
	info, err := file.Stat()
	if err != nil {
		return "", nil, err
	}
	if !info.Mode().IsRegular() {
		return "", nil, fmt.Errorf("%s is not a regular file", file.Name())
	}
	text, err := io.ReadAll(file)
	return string(text), info, err
}

// writeLike durably creates a file with the owner and the mode of another.
func writeLike(root *os.Root, name, text string, model fs.FileInfo) error {
	_ = root.Remove(name) // An interrupted attempt may have left it.
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // Sync reports the errors of writing
	if _, err := file.WriteString(text); err != nil {
		return err
	}
	if err := file.Chown(ownerOf(model)); err != nil {
		return err
	}
	if err := file.Chmod(model.Mode().Perm()); err != nil {
		return err
	}
	return file.Sync()
}
