package major

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
)

// linkInPlaceTablespaces lets pg_upgrade find the tablespaces that are inside the data directories.
// Before PostgreSQL 19, it looks for both versions of such a tablespace in its working directory.
func (u *Upgrade) linkInPlaceTablespaces() error {
	spaces, err := os.ReadDir(filepath.Join(u.cfg.DataDir, "pg_tblspc"))
	for _, space := range spaces {
		if name := filepath.Join("pg_tblspc", space.Name()); space.IsDir() {
			err = errors.Join(err, u.user.MakeDir(u.scratchPath(name), 0o700), u.linkVersion(u.cfg.DataDir, name), u.linkVersion(u.cfg.NewDir, name))
		}
	}
	return err
}

func (u *Upgrade) linkVersion(dataDir, tablespace string) error {
	const catalogVersionAt = 12
	version, errVersion := Version(dataDir)
	control, err := os.ReadFile(datadir.ControlPath(dataDir))
	if err := errors.Join(errVersion, err); err != nil || len(control) < catalogVersionAt+4 {
		return err // pg_upgrade reports a truncated file
	}
	name := filepath.Join(tablespace, fmt.Sprintf("PG_%d_%d", version, binary.NativeEndian.Uint32(control[catalogVersionAt:])))
	return errors.Join(host.RemoveIfExists(u.scratchPath(name)), os.Symlink(filepath.Join(dataDir, name), u.scratchPath(name)))
}
