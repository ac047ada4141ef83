package pgbouncer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/timectx"
)

// console is a connection to PgBouncer's admin console. It connects on demand.
type console struct {
	config    *pgconn.Config
	databases []Database // the managed ones
	conn      *pgconn.PgConn
	problems  []error // the errors after which the current pass has continued
}

// row is a row of a SHOW command, by column name. The columns vary between PgBouncer versions.
type row map[string]string

func (c *console) connect(ctx context.Context) (err error) {
	if c.conn == nil || c.conn.IsClosed() {
		if c.conn, err = pgconn.ConnectConfig(ctx, c.config); err != nil {
			return fmt.Errorf("could not connect to PgBouncer's console: %w", err)
		}
	}
	return nil
}

func (c *console) close() {
	if c.conn != nil {
		_ = c.conn.Conn().Close() // a failed close loses nothing
		c.conn = nil
	}
}

// run executes a command and returns its rows.
func (c *console) run(ctx context.Context, command string) ([]row, error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	results, err := c.conn.Exec(ctx, command).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s failed: %w", command, err)
	}
	var rows []row
	for _, result := range results {
		for _, values := range result.Rows {
			r := row{}
			for i, field := range result.FieldDescriptions {
				r[field.Name] = string(values[i])
			}
			rows = append(rows, r)
		}
	}
	return rows, nil
}

// note records an error that must not keep the other steps or databases from being handled. It
// reports whether there was none.
func (c *console) note(err error) bool {
	if err != nil {
		c.problems = append(c.problems, err)
	}
	return err == nil
}

// try executes a command, and passes its error to note.
func (c *console) try(ctx context.Context, command string) bool {
	_, err := c.run(ctx, command)
	return c.note(err)
}

// pause sends PAUSE, which takes effect immediately. The response arrives only after all transactions
// have finished, which never happens on a frozen server. The connection is unusable until then, so it
// is closed. The caller must verify the result.
func (c *console) pause(ctx context.Context, database string) error {
	if err := c.connect(ctx); err != nil {
		return err
	}
	defer c.close()
	command := "PAUSE " + pgquote.Identifier(database)
	c.conn.Frontend().Send(&pgproto3.Query{String: command})
	if err := c.conn.Frontend().Flush(); err != nil {
		return fmt.Errorf("%s failed: %w", command, err)
	}
	return nil
}

// show returns the rows of a SHOW command in which the given column names a managed database.
func (c *console) show(ctx context.Context, what, column string) ([]row, error) {
	rows, err := c.run(ctx, "SHOW "+what)
	return slices.DeleteFunc(rows, func(r row) bool {
		return r[column] == consoleDatabase ||
			!slices.ContainsFunc(c.databases, func(db Database) bool { return db.Name == r[column] || db.Name == wildcard })
	}), err
}

// listDatabases returns the managed databases.
//
// SHOW DATABASES omits a wildcard's idle databases. A database also counts as idle if its only client
// is logging in, and then stays hidden although it has a client. Any command that names it lists it
// again, and ENABLE has no other effect on a database that has just accepted a client.
func (c *console) listDatabases(ctx context.Context) ([]row, error) {
	databases, err := c.show(ctx, "DATABASES", "name")
	if err != nil || !slices.ContainsFunc(c.databases, func(db Database) bool { return db.Name == wildcard }) {
		return databases, err
	}
	pools, err := c.show(ctx, "POOLS", "database")
	hidden := slices.DeleteFunc(pools, func(pool row) bool {
		return pool["cl_active"] == "0" && pool["cl_waiting"] == "0" ||
			slices.ContainsFunc(databases, func(db row) bool { return db["name"] == pool["database"] })
	})
	if !c.note(err) || len(hidden) == 0 {
		return databases, nil
	}
	for _, pool := range hidden {
		c.try(ctx, "ENABLE "+pgquote.Identifier(pool["database"]))
	}
	return c.show(ctx, "DATABASES", "name")
}

// awaitNone repeats a SHOW command until none of its rows matches, or until the timeout has expired.
// It returns the rows that still match.
func (c *console) awaitNone(ctx context.Context, timeout time.Duration, what, column string, matches func(row) bool) ([]row, error) {
	for deadline := time.Now().Add(timeout); ; {
		rows, err := c.show(ctx, what, column)
		rows = slices.DeleteFunc(rows, func(r row) bool { return !matches(r) })
		if err != nil || len(rows) == 0 || time.Now().After(deadline) {
			return rows, err
		}
		if err := timectx.Pause(ctx, settlePoll); err != nil {
			return nil, err
		}
	}
}

// settings returns PgBouncer's settings by name.
func (c *console) settings(ctx context.Context) (map[string]string, error) {
	rows, err := c.run(ctx, "SHOW CONFIG")
	settings := map[string]string{}
	for _, r := range rows {
		settings[r["key"]] = r["value"]
	}
	return settings, err
}
