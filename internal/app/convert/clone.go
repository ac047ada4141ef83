package convert

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxTarName is the length of the longest path that pg_basebackup can copy.
const maxTarName = 99

// checkClone finds the files in the data directory that pg_basebackup would fail on or skip.
func (p *Plan) checkClone(dataDir string) error {
	// pg_basebackup does not copy the content of these directories, or follows their links.
	special := []string{"pg_wal", "pg_tblspc", "pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans"}
	return fs.WalkDir(os.DirFS(dataDir), ".", func(name string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // The server has removed it.
		}
		if err != nil {
			return err
		}
		path := filepath.Join(dataDir, name)
		switch {
		case slices.Contains(special, name) || strings.HasPrefix(entry.Name(), "pgsql_tmp"):
			return skip(entry)
		case slices.Contains(rewrittenFiles, name): // pghad replaces these.
		case entry.Type() == fs.ModeSymlink:
			p.lacking.Addf("The symbolic link %s is not copied to the replicas.", path)
		case len(name) > maxTarName:
			p.refusef("the name of %s is too long for pg_basebackup, so the replicas could not be cloned; move it out of the data directory", path)
			return skip(entry)
		case errors.Is(unix.Access(path, unix.R_OK), unix.EACCES):
			p.refusef("the user postgres cannot read %s, so the replicas could not be cloned; move it out of the data directory, or change its owner", path)
			return skip(entry)
		}
		return nil
	})
}

// skip returns the result with which fs.WalkDir omits an entry, but not its siblings.
func skip(entry fs.DirEntry) error {
	if entry.IsDir() {
		return fs.SkipDir
	}
	return nil
}
