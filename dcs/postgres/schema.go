package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
)

// tableFormat is the version of the table layout, which is stored in the head table.
const tableFormat = 1

const schemaSQL = `CREATE TABLE IF NOT EXISTS {keys} (
	key text COLLATE "C" PRIMARY KEY,
	value bytea NOT NULL,
	revision bigint NOT NULL, -- revision of the last write
	created bigint NOT NULL,  -- revision of the first write: a lock's fencing token
	session text              -- the key is deleted with this session
) WITH (fillfactor = 50);
CREATE INDEX IF NOT EXISTS {index} ON {keys} (session);
CREATE TABLE IF NOT EXISTS {sessions} (
	id text PRIMARY KEY,
	ttl interval NOT NULL,
	renewals bigint NOT NULL, -- negative once the session has expired
	ends timestamptz NOT NULL,
	spared boolean NOT NULL   -- extended by a grace period since the last renewal
) WITH (fillfactor = 50);
CREATE TABLE IF NOT EXISTS {head} (
	one boolean PRIMARY KEY DEFAULT true CHECK (one),
	format integer NOT NULL,
	revision bigint NOT NULL
) WITH (fillfactor = 50);
INSERT INTO {head} (format, revision) VALUES (1, 0) ON CONFLICT DO NOTHING;
`

// Migrate creates the tables if they do not exist, which requires the CREATE privilege on their
// schema. It then verifies that the role can use the tables, and otherwise returns [dcs.ErrDenied]
// with the GRANT statements to run. Every process can call Migrate at startup.
func (s *Store) Migrate(ctx context.Context) error {
	c := call{op: "migrate", object: s.cfg.Tables, writes: true}
	return s.do(ctx, s.pool, c, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
		options := pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite}
		return pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) error {
			var exists bool
			if err := tx.QueryRow(ctx, s.sql.tablesExist).Scan(&exists); err != nil {
				return err
			}
			if exists {
				return s.checkPrivileges(ctx, tx)
			}
			// Concurrent CREATE TABLE IF NOT EXISTS statements can fail with a duplicate key error.
			if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))", s.cfg.Tables); err != nil {
				return err
			}
			sent()
			_, err := tx.Exec(ctx, s.sql.schema, pgx.QueryExecModeSimpleProtocol)
			if sqlState(err) == "42501" {
				return fmt.Errorf("%w: could not create the tables: %w; grant CREATE on the schema, or have its owner run the statements from Store.SQL",
					dcs.ErrDenied, err)
			}
			return err
		})
	})
}

// checkPrivileges returns [dcs.ErrDenied] if the role lacks a privilege that the store needs.
func (s *Store) checkPrivileges(ctx context.Context, tx pgx.Tx) error {
	var grants string
	if err := tx.QueryRow(ctx, s.sql.missingGrants).Scan(&grants); err != nil || grants == "" {
		return err
	}
	return fmt.Errorf("%w: missing privileges on the store's tables; as their owner, run: %s", dcs.ErrDenied, grants)
}

// SQL returns the statements that create the tables, for use with a migration tool. The statements
// do nothing if the tables exist. The package documentation lists the privileges to grant.
func (s *Store) SQL() string { return s.sql.schema }

func checkFormat(format int) error {
	if format != tableFormat {
		return fmt.Errorf("%w: the tables have format %d, but this version supports only format %d", dcs.ErrUnavailable, format, tableFormat)
	}
	return nil
}
