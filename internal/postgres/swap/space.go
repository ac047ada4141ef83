package swap

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// Sizes returns the size of a server's files by tablespace OID. The key "" is the data directory.
func Sizes(ctx context.Context, s *client.Session) (map[string]uint64, error) {
	rows, err := s.Rows(ctx, sizesQuery)
	if err != nil {
		return nil, err
	}
	sizes := make(map[string]uint64, len(rows))
	for _, row := range rows {
		if sizes[row[0]], err = strconv.ParseUint(row[1], 10, 64); err != nil {
			return nil, err
		}
	}
	return sizes, nil
}

// Size returns the size of the local data, including its tablespaces and WAL.
func (d *Directory) Size(ctx context.Context) (total uint64, _ error) {
	parts, err := d.planRetention("")
	for _, p := range parts {
		size, err := treeSize(ctx, p.Dir)
		if err != nil {
			return 0, err
		}
		total += size
	}
	return total, err
}

// sizesQuery excludes pg_wal, which a base backup does not copy as is.
const sizesQuery = `WITH RECURSIVE found(path, isdir, size) AS (
 SELECT name, stat.isdir, stat.size FROM pg_ls_dir('.', true, false) AS name, pg_stat_file(name, true) AS stat
 UNION ALL
 SELECT path || '/' || name, stat.isdir, stat.size
 FROM found, pg_ls_dir(path, true, false) AS name, pg_stat_file(path || '/' || name, true) AS stat
 WHERE found.isdir AND path NOT IN ('pg_wal', 'pg_replslot', 'lost+found') AND path NOT LIKE '%pgsql\_tmp%'
) SELECT coalesce(substring(path FROM '^pg_tblspc/([0-9]+)/'), ''), sum(size) FROM found WHERE NOT isdir GROUP BY 1`

// cloneWALReserve is the minimum space to allow for WAL that is written during a clone.
const cloneWALReserve = 32 << 20

// CheckSpace returns an error if any target file system lacks the space for a copy. The old data
// continues to use its space until the copy is complete.
func (d *Directory) CheckSpace(sites []Site, sizes map[string]uint64) error {
	needs := make([]spaceNeed, len(sites))
	for i, to := range sites {
		needs[i] = spaceNeed{to.NewDir(), sizes[filepath.Base(to.Link)]}
		switch to.Link {
		case "":
			needs[i].bytes = sizes[""] + cloneWALReserve
		case "pg_wal":
			needs[i].bytes = cloneWALReserve
		}
	}
	return d.checkNeeds(needs, "the clone")
}

// CheckOutlineSpace returns an error if there is no room for the WAL and the other files that
// pg_rewind will write to an outline.
func (d *Directory) CheckOutlineSpace(sites []Site, walBytes, otherBytes uint64) error {
	const relationSegment = 1 << 30 // the merge needs the extension of one file twice
	wal := spaceNeed{sites[0].NewDir(), walBytes + cloneWALReserve}
	other := spaceNeed{sites[0].NewDir(), otherBytes + min(otherBytes, relationSegment)}
	for _, s := range sites[1:] {
		if s.Link == "pg_wal" {
			wal.path = s.NewDir()
		} else {
			other.bytes = 0 // pg_rewind does not report how much belongs to each tablespace
		}
	}
	return d.checkNeeds([]spaceNeed{wal, other}, "the rewind")
}

// spaceNeed is the amount of space that will be used at a path, which need not exist yet.
type spaceNeed struct {
	path  string
	bytes uint64
}

// checkNeeds returns pg.ErrDiskFull if a file system cannot satisfy all of its needs together.
func (d *Directory) checkNeeds(needs []spaceNeed, purpose string) error {
	type usage struct {
		path         string
		needed, free uint64
	}
	usages := map[uint64]*usage{} // by device
	for _, need := range needs {
		dir := nearestExisting(need.path)
		var stat syscall.Stat_t
		if err := syscall.Stat(dir, &stat); err != nil {
			return &fs.PathError{Op: "stat", Path: dir, Err: err}
		}
		free, _, err := durable.Space(dir)
		if err != nil {
			return err
		}
		device := uint64(stat.Dev) //nolint:unconvert // the type varies by platform
		if usages[device] == nil {
			usages[device] = &usage{path: dir, free: free}
		}
		usages[device].needed += need.bytes
	}
	for _, on := range usages {
		d.Logger.Info("checked disk space for clone", "path", on.path, "needed_mb", on.needed>>20, "free_mb", on.free>>20)
		if on.free < on.needed {
			return &pg.FaultError{
				Kind: pg.ErrDiskFull, Path: on.path,
				Err:    fmt.Errorf("%d MB is free, but %s needs %d MB in addition to the existing data", on.free>>20, purpose, on.needed>>20),
				Remedy: "free up space on the file system",
			}
		}
	}
	return nil
}

// nearestExisting returns path if it exists, or else its nearest existing ancestor.
func nearestExisting(path string) string {
	for {
		var stat syscall.Stat_t
		if parent := filepath.Dir(path); syscall.Stat(path, &stat) != nil && parent != path {
			path = parent
			continue
		}
		return path
	}
}
