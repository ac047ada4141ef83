package osuser

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// maxLinks is the number of symbolic links that Linux follows in one path.
const maxLinks = 40

// Controls reports whether the user can determine what a path refers to, or what the file contains.
// That is the case if the user owns or can write any part of the path, after links are resolved.
// The check stops at the first such part, so the user cannot influence the result. It does not
// consider access control lists.
func (u User) Controls(path string) bool {
	if !filepath.IsAbs(path) {
		dir, err := syscall.Getwd()
		if err != nil {
			return true
		}
		path = dir + "/" + path // filepath.Join would resolve ".." without regard to links
	}
	at := "/"
	rest := strings.Split(path, "/")
	mayCreate := false
	for links := 0; len(rest) > 0; {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		info, err := os.Lstat(next)
		if err != nil {
			return mayCreate
		}
		stat, ok := info.Sys().(*syscall.Stat_t)
		if !ok || int(stat.Uid) == u.UID {
			return true
		}
		mode := info.Mode()
		if mode&fs.ModeSymlink == 0 {
			// In a sticky directory such as /tmp, the user can only claim names that are unused.
			mayCreate = mode&0o002 != 0 || mode&0o020 != 0 && slices.Contains(u.Groups, int(stat.Gid))
			at = next
			if mayCreate && (!mode.IsDir() || mode&fs.ModeSticky == 0) {
				return true
			}
			continue
		}
		target, err := os.Readlink(next)
		links++
		if err != nil || links > maxLinks {
			return true
		}
		rest = append(strings.Split(target, "/"), rest...)
		if filepath.IsAbs(target) {
			at = "/"
		}
	}
	return false
}
