package major

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// A schema-only copy is a base backup in which the files of the user's tables and indexes are
// sparse files of zeros. Recovery accepts such files, because during a backup the first change to
// a page writes the whole page to the WAL, and pg_upgrade never reads them. Unlike a dump, the copy
// has the original catalogs, extension versions, statistics, large object metadata and replication
// origins, all of which can make pg_upgrade slow or make it fail.

// copySchema creates a schema-only copy of the running server in dir, and its tablespaces alongside
// dir. It returns the size of the data that it has left out.
func (u *Upgrade) copySchema(ctx context.Context, dir string) (omitted int64, _ error) {
	s, err := u.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer s.Close() // releases the lock, and aborts an unfinished backup
	// Recovery must not replay CREATE TABLESPACE, because the copy would then write to the real location.
	if err := s.Exec(ctx, "BEGIN; SET LOCAL lock_timeout = '1min'; LOCK pg_tablespace IN SHARE MODE"); err != nil {
		return 0, fmt.Errorf("could not lock pg_tablespace: %w", err)
	}
	start := "pg_backup_start('pghad upgrade rehearsal', true)"
	stop := "pg_backup_stop(false)"
	if u.version < 150000 {
		start = "pg_start_backup('pghad upgrade rehearsal', true, false)"
		stop = "pg_stop_backup(false, false)"
	}
	began, err := s.Row(ctx, "SELECT lsn, substr(pg_walfile_name(lsn), 1, 8) FROM "+start+" lsn")
	if err != nil {
		return 0, fmt.Errorf("could not start a backup: %w", err)
	}
	c := &schemaCopy{Upgrade: u, dir: dir}
	if err := c.findCatalogs(ctx, s); err != nil {
		return 0, err
	}
	if err := c.plan(""); err != nil {
		return 0, err
	}
	if err := c.checkSpace(); err != nil {
		return 0, err
	}
	for _, entry := range c.entries {
		if err := context.Cause(ctx); err != nil {
			return 0, err
		}
		if err := c.create(entry); err != nil {
			return 0, err
		}
	}
	ended, err := s.Row(ctx, "SELECT lsn, labelfile FROM "+stop)
	if err != nil {
		return 0, fmt.Errorf("could not finish the backup: %w", err)
	}
	if err := c.copyWAL(began[1], began[0], ended[0]); err != nil {
		return 0, err
	}
	return c.omitted, u.user.WriteFile(filepath.Join(dir, "backup_label"), []byte(ended[1]))
}

// schemaCopy holds the state of one call of copySchema.
type schemaCopy struct {
	*Upgrade
	dir           string
	onlyUserFiles bool // omit everything that belongs to PostgreSQL

	catalogs map[string]bool // the paths of the relations whose content is copied
	closed   map[string]bool // the OIDs of the databases that accept no connections, and are copied in full

	entries         []copyEntry // each directory precedes its content
	copied, omitted int64       // in bytes
}

// copyEntry is a directory, file or symbolic link to create in the copy.
type copyEntry struct {
	name   string // relative to the data directory
	mode   fs.FileMode
	size   int64
	sparse bool
}

// catalogQuery lists the relations that pg_dump reads: the catalogs, except for the content of large
// objects, and the sequences.
const catalogQuery = `SELECT pg_relation_filepath(oid) FROM pg_class
 WHERE relkind = 'S' OR oid < 16384 AND relname NOT IN ('pg_largeobject', 'pg_largeobject_loid_pn_index')`

func (c *schemaCopy) findCatalogs(ctx context.Context, s *client.Session) error {
	databases, err := s.Rows(ctx, "SELECT oid, datname, datallowconn FROM pg_database")
	if err != nil {
		return fmt.Errorf("could not list the databases: %w", err)
	}
	c.catalogs = map[string]bool{}
	c.closed = map[string]bool{}
	for _, database := range databases {
		if database[2] != "t" {
			c.closed[database[0]] = true
			continue
		}
		paths, err := c.query(ctx, database[1], catalogQuery)
		if err != nil {
			return fmt.Errorf("could not list the catalogs of database %s: %w", database[1], err)
		}
		for _, path := range paths {
			c.catalogs[path[0]] = true
		}
	}
	return nil
}

var (
	// skippedFile matches the names that do not belong in a base backup.
	skippedFile = regexp.MustCompile(`^(pgsql_tmp|pg_internal\.init|postmaster\.|lost\+found$|backup_label|tablespace_map)|\.signal$`)
	// emptyDirs are the directories whose content is not copied.
	emptyDirs = []string{"pg_wal", "pg_replslot", "pg_dynshmem", "pg_stat_tmp", "pg_subtrans", "pg_notify", "pg_serial", "pg_snapshots", "pg_log", "log"}
	// serverPath matches the paths that belong to PostgreSQL. The others are the user's, such as certificates.
	serverPath = regexp.MustCompile(`^(base|global|pg_[^/.]*)(/|$)`)
	// relationPath matches a file of a relation. Its groups are the path without the fork and
	// segment, and the OID of the database.
	relationPath = regexp.MustCompile(`^((?:base|pg_tblspc/\d+/[^/]+)/(\d+)/t?\d+)[^/]*$`)
)

// maxUserFile is the size above which a user's file is not copied, as in an upgrade.
const maxUserFile = 16 << 20

// plan adds the content of a directory to the entries. Files may disappear at any time, which
// recovery repeats in the copy.
func (c *schemaCopy) plan(dir string) error {
	files, err := os.ReadDir(filepath.Join(c.cfg.DataDir, dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, file := range files {
		name := filepath.Join(dir, file.Name())
		inTablespace := filepath.Dir(dir) == "pg_tblspc"
		otherVersion := inTablespace && !strings.HasPrefix(file.Name(), "PG_"+strconv.Itoa(c.version/10000)+"_")
		if otherVersion || skippedFile.MatchString(file.Name()) {
			continue
		}
		ofUser := !serverPath.MatchString(name)
		if c.onlyUserFiles && !ofUser {
			continue
		}
		info, err := os.Stat(filepath.Join(c.cfg.DataDir, name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case ofUser && file.Type() == fs.ModeSymlink:
			if err == nil && info.Mode().IsRegular() { // The copy could write to a linked directory.
				c.entries = append(c.entries, copyEntry{name: name, mode: fs.ModeSymlink})
			}
		case err != nil:
			return err
		case info.IsDir():
			c.entries = append(c.entries, copyEntry{name: name, mode: fs.ModeDir})
			if !slices.Contains(emptyDirs, name) {
				if err := c.plan(name); err != nil {
					return err
				}
			}
		case info.Mode().IsRegular() && (!ofUser || info.Size() <= maxUserFile):
			c.addFile(name, info.Size())
		}
	}
	return nil
}

func (c *schemaCopy) addFile(name string, size int64) {
	relation := relationPath.FindStringSubmatch(name)
	sparse := relation != nil && !c.catalogs[relation[1]] && !c.closed[relation[2]]
	c.entries = append(c.entries, copyEntry{name: name, size: size, sparse: sparse})
	if sparse {
		c.omitted += size
	} else {
		c.copied += size
	}
}

// checkSpace keeps a rehearsal from filling the disk of the running primary.
func (c *schemaCopy) checkSpace() error {
	const reserve = 256 << 20
	needed := uint64(3*c.copied + reserve) //nolint:gosec // the old catalogs, the new catalogs and their WAL
	free, _, err := durable.Space(c.dir)
	if err == nil && free < needed {
		return &pg.FaultError{
			Kind: pg.ErrDiskFull, Path: c.cfg.DataDir, Err: fmt.Errorf("the rehearsal needs %d MB, but only %d MB is free", needed>>20, free>>20),
			Remedy: "free up space on the file system",
		}
	}
	return err
}

func (c *schemaCopy) create(entry copyEntry) error {
	from := filepath.Join(c.cfg.DataDir, entry.name)
	to := filepath.Join(c.dir, entry.name)
	switch {
	case filepath.Dir(entry.name) == "pg_tblspc":
		location := c.dir + "-tablespace-" + filepath.Base(entry.name)
		if err := c.user.MakeDir(location, 0o700); err != nil {
			return err
		}
		return os.Symlink(location, to)
	case entry.mode == fs.ModeDir:
		return c.user.MakeDir(to, 0o700)
	case entry.mode == fs.ModeSymlink:
		return os.Symlink(from, to)
	case entry.sparse:
		if err := os.WriteFile(to, nil, 0o600); err != nil {
			return err
		}
		if err := os.Truncate(to, entry.size); err != nil {
			return err
		}
		return c.user.Own(to)
	}
	if err := c.copyFile(entry.name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (c *schemaCopy) copyFile(name string) error {
	return copyUnsynced(c.user, filepath.Join(c.dir, name), filepath.Join(c.cfg.DataDir, name))
}

// copyWAL copies the segments of the backup. The arguments are in PostgreSQL's text format.
func (c *schemaCopy) copyWAL(hexTimeline, startLSN, endLSN string) error {
	timeline, errTimeline := datadir.ParseHexTimeline(hexTimeline)
	start, errStart := pg.ParseLSN(startLSN)
	end, errEnd := pg.ParseLSN(endLSN)
	if err := errors.Join(errTimeline, errStart, errEnd); err != nil {
		return err
	}
	size := pg.LSN(c.geometry.Segment)
	for at := start - start%size; at < end; at += size {
		if err := c.copyFile(filepath.Join("pg_wal", c.geometry.FileName(timeline, at))); err != nil {
			return fmt.Errorf("could not copy the WAL that was written in the meantime: %w; retry, or raise wal_keep_size", err)
		}
	}
	return nil
}

// copyUnsynced copies a file to a new file without an fsync.
func copyUnsynced(user host.User, to, from string) error {
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // a file in a directory of the upgrade
	if err != nil {
		return err
	}
	_, err = appendFile(target, from)
	if err := errors.Join(err, target.Close()); err != nil {
		return err
	}
	return user.Own(to)
}
