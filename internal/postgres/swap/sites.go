package swap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Site is a directory whose content a copy replaces: the data directory, the target of a pg_wal
// symlink, or a tablespace location. The copy is created in NewDir on the same file system, and the
// old content is kept in OldDir until it is removed.
type Site struct {
	Dir string `json:"dir"` // with symlinks resolved
	// Inside is true if NewDir and OldDir are inside Dir and the content is moved entry by entry.
	// That is necessary if Dir cannot be renamed, for example because it is a mount point.
	Inside bool `json:"inside,omitempty"`
	// Link is the symlink in the data directory that points to Dir, and Target is the content of
	// that symlink. Both are empty for the data directory itself.
	Link   string `json:"link,omitempty"`
	Target string `json:"target,omitempty"`
	// From is the location of the tablespace on the source server.
	From string `json:"from,omitempty"`
}

// InsidePrefix is the name prefix of the temporary directories inside a Site. Base backups skip
// names with this prefix.
const InsidePrefix = host.BesidePrefix

const (
	insideNew = InsidePrefix + "new"
	insideOld = InsidePrefix + "old"
)

func (s Site) NewDir() string {
	if s.Inside {
		return filepath.Join(s.Dir, insideNew)
	}
	return s.Dir + ".new"
}

func (s Site) OldDir() string {
	if s.Inside {
		return filepath.Join(s.Dir, insideOld)
	}
	return s.Dir + ".old"
}

// IsReserved reports whether a directory entry is not part of the data and must be left in place.
func IsReserved(name string) bool {
	return strings.HasPrefix(name, InsidePrefix) || name == "lost+found"
}

// FollowLinks resolves a symlink, even if its target does not exist. Symlinks in parent directories
// are resolved where possible.
func FollowLinks(path string) (string, error) {
	for range 40 {
		if parent, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
			path = filepath.Join(parent, filepath.Base(path))
		}
		target, err := os.Readlink(path)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EINVAL) { // missing, or not a symlink
			return path, nil
		}
		if err != nil {
			return "", err
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = target
	}
	return "", &fs.PathError{Op: "readlink", Path: path, Err: syscall.ELOOP}
}

// checkLocationUnused returns an error if the location for a tablespace already contains unrelated
// files.
func checkLocationUnused(dir string, space Tablespace, source pg.Upstream) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return host.FileFault(dir, err)
	}
	if !slices.ContainsFunc(entries, func(entry fs.DirEntry) bool { return !IsReserved(entry.Name()) }) {
		return nil
	}
	return &pg.FaultError{
		Kind: pg.ErrNotEmpty, Path: dir, Address: source.Address(),
		Err:    fmt.Errorf("tablespace %s of the server at %s would be copied to %s", space.Name, source.Address(), dir),
		Remedy: "move the existing files elsewhere if they are not needed (they may be a former tablespace of this server), or set Config.CloneCommand to a command that relocates the tablespace",
	}
}

// Tablespace is a user-defined tablespace.
type Tablespace struct{ OID, Name, Location string }

// Tablespaces returns a server's user-defined tablespaces, sorted by name.
func Tablespaces(ctx context.Context, s *client.Session) ([]Tablespace, error) {
	const firstNormalOID = 16384
	rows, err := s.Rows(ctx, "SELECT oid::text, spcname, pg_tablespace_location(oid) FROM pg_tablespace WHERE oid >= "+strconv.Itoa(firstNormalOID)+" ORDER BY spcname")
	if err != nil {
		return nil, err
	}
	found := make([]Tablespace, len(rows))
	for i, row := range rows {
		found[i] = Tablespace{row[0], row[1], row[2]}
	}
	return found, nil
}
