package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// A stale link is a symlink in pg_tblspc whose tablespace does not exist. PostgreSQL leaves one
// after an aborted CREATE TABLESPACE, and when it replays DROP TABLESPACE for a location that is
// not empty. The latter happens in crash recovery if a later tablespace has the same location.

// removeStaleLinks removes the stale links of a primary, but not the files that they lead to. They
// would prevent rewinds from this server, and pg_basebackup fails on two links to one location.
func (p *promoter) removeStaleLinks(ctx context.Context) error {
	links, err := os.ReadDir(p.dataPath("pg_tblspc"))
	links = slices.DeleteFunc(links, func(entry fs.DirEntry) bool { return entry.Type()&fs.ModeSymlink == 0 })
	if err != nil || len(links) == 0 {
		return err
	}
	s, err := p.sessions.connect(ctx)
	if err != nil {
		return err
	}
	defer s.Close() // releases the lock
	ctx, cancel := p.withStatementTimeout(ctx, "tablespace query on the local server")
	defer cancel()
	// CREATE TABLESPACE creates its link before it commits, and holds a conflicting lock until then.
	if err := s.Exec(ctx, "BEGIN; LOCK pg_tablespace IN SHARE MODE"); err != nil {
		return err
	}
	oids, err := s.Rows(ctx, "SELECT oid::text FROM pg_tablespace")
	if err != nil {
		return err
	}
	for _, link := range links {
		if slices.ContainsFunc(oids, func(row []string) bool { return row[0] == link.Name() }) {
			continue
		}
		path := p.dataPath("pg_tblspc", link.Name())
		target, _ := os.Readlink(path) // only for the log
		if err := p.cfg.account.RemoveDurably(path); err != nil {
			return err
		}
		p.log.Info("removed the link of a tablespace that does not exist", "path", path, "target", target)
	}
	return nil
}

// checkLinks rejects a rewind that a stale link on either server would damage.
func (r *rewinder) checkLinks(ctx context.Context, s *client.Session, source pg.Upstream) error {
	// pg_rewind deletes the files below a link that the source lacks, even if another link leads
	// to them.
	sites, err := r.swap.LinkedSites()
	if err != nil {
		return err
	}
	links := map[string]string{}
	for _, site := range sites {
		if other, found := links[site.Dir]; found {
			return r.notRewindable(source, fmt.Errorf("%s and %s both lead to %s", other, site.Link, site.Dir))
		}
		links[site.Dir] = site.Link
	}
	// pg_rewind copies a stale link as a directory, with which the server refuses to start.
	stale, err := s.Rows(ctx, staleLinksQuery)
	if err != nil {
		return fmt.Errorf("could not list the tablespace links of %s: %w", source.Address(), err)
	}
	if len(stale) > 0 {
		return &pg.FaultError{
			Kind: pg.ErrUnsupported, Address: source.Address(), Err: errors.New("pg_tblspc/" + stale[0][0] + " belongs to no tablespace"),
			Remedy: "unless CREATE TABLESPACE is running, remove that link on that server, but not the files that it leads to",
		}
	}
	return nil
}

const staleLinksQuery = `SELECT name FROM pg_ls_dir('pg_tblspc', true, false) AS name
WHERE CASE WHEN name ~ '^[0-9]+$' AND name NOT IN (SELECT oid::text FROM pg_tablespace)
  THEN pg_tablespace_location(name::oid) LIKE '/%' END`
