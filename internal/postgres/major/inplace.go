package major

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// linkInPlaceTablespaces lets pg_upgrade find the tablespaces that are inside the data directories.
// Before PostgreSQL 19, it looks for both versions of such a tablespace in its working directory.
func (u *Upgrade) linkInPlaceTablespaces() error {
	spaces, err := os.ReadDir(filepath.Join(u.cfg.DataDir, "pg_tblspc"))
	if err != nil {
		return err
	}
	for _, space := range spaces {
		if !space.IsDir() {
			continue
		}
		name := filepath.Join("pg_tblspc", space.Name())
		if err := u.user.MakeDir(u.scratchPath(name), 0o700); err != nil {
			return err
		}
		if err := u.linkVersion(u.cfg.DataDir, name); err != nil {
			return err
		}
		if err := u.linkVersion(u.cfg.NewDir, name); err != nil {
			return err
		}
	}
	return nil
}

func (u *Upgrade) linkVersion(dataDir, tablespace string) error {
	const catalogVersionAt = 12
	version, errVersion := Version(dataDir)
	control, err := os.ReadFile(datadir.ControlPath(dataDir))
	if err := errors.Join(errVersion, err); err != nil || len(control) < catalogVersionAt+4 {
		return err // pg_upgrade reports a truncated file
	}
	name := filepath.Join(tablespace, fmt.Sprintf("PG_%d_%d", version, binary.NativeEndian.Uint32(control[catalogVersionAt:])))
	if err := host.RemoveIfExists(u.scratchPath(name)); err != nil {
		return err
	}
	return os.Symlink(filepath.Join(dataDir, name), u.scratchPath(name))
}
