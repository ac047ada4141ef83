package warm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
)

// function is a C function from one of PostgreSQL's contrib libraries. The primary declares it, and
// the replicas receive the declaration with the WAL.
//
// The libraries' extensions would appear in the user's dumps, which only a superuser could then
// restore. The functions are therefore declared directly, in the schema pg_toast: pg_dump ignores
// it, and only a superuser can create or replace anything there. pg_upgrade does not carry them over,
// but requires their libraries in the new version. The signatures remain valid, because a library must
// support the declarations of its extension's older versions.
type function struct {
	name       string
	definition string
}

var (
	// listFunction exists only in postgres.database. It is created first and dropped last, so it also
	// records that other databases may have loadFunction.
	listFunction = function{
		name: "pg_toast.pghad_buffers",
		definition: `(OUT id int, OUT file oid, OUT tablespace oid, OUT database oid, OUT fork int2, OUT block int8,
 OUT dirty bool, OUT usage int2, OUT pins int) RETURNS SETOF record
LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache_pages'`,
	}
	// loadFunction exists in each database that has had blocks in the primary's buffers.
	loadFunction = function{
		name: "pg_toast.pghad_prewarm",
		definition: `(relation regclass, mode text, fork text, first_block int8, last_block int8) RETURNS int8
LANGUAGE c AS '$libdir/pg_prewarm', 'pg_prewarm'`,
	}
)

// ddlSettings keeps a statement from waiting for clients, and from firing the user's event triggers.
const ddlSettings = "SET lock_timeout = '1s'; SET session_replication_role = replica;"

func (f function) existsQuery() string {
	return "SELECT WHERE to_regproc('" + f.name + "') IS NOT NULL"
}

// create declares the function in a database, unless it exists.
func (f function) create(ctx context.Context, server client.Server, database string) error {
	conn, err := server(ctx, database)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // this rolls back an unfinished transaction
	found, err := client.Query(ctx, conn, f.existsQuery())
	if err != nil || len(found) > 0 {
		return err
	}
	// One transaction keeps other sessions from seeing the function with its default privileges.
	create := "BEGIN; " + ddlSettings + "CREATE FUNCTION " + f.name + f.definition + ";"
	rows, err := client.Query(ctx, conn, create+f.granteesQuery())
	if err != nil {
		return err
	}
	grantees := append(slices.Concat(rows...), "PUBLIC")
	_, err = client.Query(ctx, conn, "REVOKE ALL ON FUNCTION "+f.name+" FROM "+strings.Join(grantees, ", ")+"; COMMIT")
	return err
}

// granteesQuery returns the quoted names of the roles that ALTER DEFAULT PRIVILEGES has let use the
// function.
func (f function) granteesQuery() string {
	return "SELECT DISTINCT grantee::regrole FROM pg_proc, aclexplode(proacl) " +
		"WHERE oid = '" + f.name + "'::regproc AND grantee NOT IN (0, proowner)"
}

func (f function) drop(ctx context.Context, server client.Server, database string) error {
	_, err := server.Query(ctx, database, ddlSettings+"DROP FUNCTION IF EXISTS "+f.name)
	return err
}

// cleanup identifies a visit to the databases. It is repeated when the setting changes, and in each
// term, because another primary may have left it unfinished.
type cleanup struct {
	term uint64
	on   bool
}

// cleanUpIfDue calls cleanUp on the primary, and retries once per interval after a failure.
func (w *Warmer) cleanUpIfDue(ctx context.Context) {
	status := w.Status()
	if status.Term == 0 || !status.Server.IsPrimary() || !status.Server.GateOpen {
		return
	}
	list := &w.list
	list.mu.Lock() // Buffers must not create the functions meanwhile.
	defer list.mu.Unlock()
	on, _ := w.Settings()
	due := cleanup{term: status.Term, on: on}
	if list.cleaned == due || time.Since(list.cleanupFailed) < interval {
		return
	}
	list.expires = time.Time{} // The next request must create the functions again.
	limited, cancel := context.WithTimeout(ctx, 5*interval)
	defer cancel()
	err := w.cleanUp(limited, on)
	if err == nil {
		list.cleaned = due
		list.cleanupFailed = time.Time{}
		return
	}
	isFirstFailure := list.cleanupFailed.IsZero()
	if isFirstFailure && ctx.Err() == nil {
		w.Logger.InfoContext(ctx, "could not check the databases for objects that warming no longer needs; retrying later", "error", err)
	}
	list.cleanupFailed = time.Now()
}

// allDatabasesQuery includes templates, because a database may have become one after it was warmed.
const allDatabasesQuery = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"

// cleanUp drops the functions if warming is off, and reports the extensions of earlier versions. It
// needs only one session in a cluster that has never used warming.
func (w *Warmer) cleanUp(ctx context.Context, on bool) error {
	traces, err := w.Server.Query(ctx, "", listFunction.existsQuery()+" UNION ALL "+formerSchemaQuery)
	if err != nil {
		return err
	}
	if !on && len(traces) == 0 {
		return nil
	}
	rows, err := w.Server.Query(ctx, "", allDatabasesQuery)
	for _, row := range rows {
		if failed := w.cleanUpDatabase(ctx, row[0], on); failed != nil {
			err = errors.Join(err, fmt.Errorf("database %s: %w", row[0], failed))
		}
	}
	if err != nil || on {
		return err
	}
	return listFunction.drop(ctx, w.Server, "")
}

func (w *Warmer) cleanUpDatabase(ctx context.Context, database string, on bool) error {
	if err := w.reportFormerObjects(ctx, database); err != nil {
		return err
	}
	if on {
		return nil
	}
	return loadFunction.drop(ctx, w.Server, database)
}
