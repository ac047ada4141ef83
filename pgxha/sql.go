package pgxha

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

// DB is a [sql.DB] that follows the primary. Pass the embedded *sql.DB to GORM, ent or sqlx.
type DB struct {
	*sql.DB

	cluster *Cluster
	pool    *pgxpool.Pool
}

// OpenDB returns a DB that uses the connections of pool, which must have been created from the
// configuration that was passed to [Follow]. Closing the DB does not close the pool.
//
// Unlike with [stdlib.OpenDBFromPool], an idle connection of the DB does not keep a connection of the
// pool, so any settings of the DB are safe. The pool's settings determine the number and the lifetime
// of the sessions. [sql.Conn.Raw] does not provide a pgx connection; use the pool instead.
func (c *Cluster) OpenDB(pool *pgxpool.Pool) *DB {
	return &DB{DB: sql.OpenDB(sqlConnector{stdlib.GetPoolConnector(pool)}), cluster: c, pool: pool}
}

// isolationLevels maps the levels that PostgreSQL supports.
var isolationLevels = map[sql.IsolationLevel]pgx.TxIsoLevel{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: pgx.ReadUncommitted,
	sql.LevelReadCommitted:   pgx.ReadCommitted,
	sql.LevelRepeatableRead:  pgx.RepeatableRead,
	sql.LevelSnapshot:        pgx.RepeatableRead,
	sql.LevelSerializable:    pgx.Serializable,
}

// Write is [Cluster.Write] for a [sql.Tx]. The options may be nil.
func (db *DB) Write(ctx context.Context, options *sql.TxOptions, fn func(*sql.Tx) error) (Token, error) {
	var begin pgx.TxOptions
	if options != nil {
		var supported bool
		begin.IsoLevel, supported = isolationLevels[options.Isolation]
		if !supported {
			return "", fmt.Errorf("pgxha: invalid transaction options: PostgreSQL has no isolation level %q", options.Isolation)
		}
		if options.ReadOnly {
			begin.AccessMode = pgx.ReadOnly
		}
	}
	return db.cluster.write(ctx, db.pool, func() (attempt, error) {
		session, err := db.Conn(ctx)
		if err != nil {
			return attempt{}, err
		}
		defer session.Close() //nolint:errcheck // it fails only if it is already closed
		var conn *stdlib.Conn
		err = session.Raw(func(raw any) (err error) {
			own := raw.(*sqlConn) //nolint:forcetypeassert,errcheck // see sqlConnector
			own.managed = true
			conn, err = acquire(ctx, own.acquire)
			return err
		})
		if err != nil {
			return attempt{}, err
		}
		return attemptWrite(ctx, conn.Conn(), begin, func(pgx.Tx) error { return runInSQLTx(ctx, session, fn) }), nil
	})
}

// runInSQLTx presents the open transaction of a managed session to fn.
func runInSQLTx(ctx context.Context, session *sql.Conn, fn func(*sql.Tx) error) (err error) {
	tx, err := session.BeginTx(context.WithoutCancel(ctx), nil) // attemptWrite handles the end of ctx
	if err != nil {
		return err
	}
	defer func() {
		// This only closes the rows and statements of tx; see managedSQLTx.
		if ended := errors.Is(tx.Rollback(), sql.ErrTxDone); ended && err == nil {
			err = errEndedByFunction
		}
	}()
	return fn(tx)
}

// managedSQLTx is a transaction that attemptWrite has begun and will end.
type managedSQLTx struct{}

func (managedSQLTx) Commit() error   { return errEndedByFunction }
func (managedSQLTx) Rollback() error { return errEndedByFunction }

// sqlConnector creates sqlConn values. The embedded connector acquires connections from the pool.
type sqlConnector struct{ driver.Connector }

func (c sqlConnector) Connect(context.Context) (driver.Conn, error) {
	return &sqlConn{pool: c.Connector}, nil
}

// sqlConn is a connection of package sql. It acquires a connection from the pool when it is first
// used, and releases it when package sql has finished using it. Every request therefore passes the
// pool's hooks.
type sqlConn struct {
	pool    driver.Connector
	conn    *stdlib.Conn // nil while idle
	managed bool         // DB.Write controls the transaction
}

func (s *sqlConn) acquire(ctx context.Context) (*stdlib.Conn, error) {
	if s.conn == nil {
		conn, err := s.pool.Connect(ctx)
		if err != nil {
			return nil, err
		}
		s.conn = conn.(*stdlib.Conn) //nolint:forcetypeassert,errcheck // documented by package stdlib
	}
	return s.conn, nil
}

// Close releases the connection to the pool.
func (s *sqlConn) Close() error {
	conn := s.conn
	s.conn = nil
	s.managed = false
	if conn == nil {
		return nil
	}
	return conn.Close()
}

// IsValid implements driver.Validator. Package sql calls it whenever s becomes idle.
func (s *sqlConn) IsValid() bool { return s.Close() == nil }

// CheckNamedValue leaves the conversion of all values to pgx.
func (*sqlConn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (s *sqlConn) Ping(ctx context.Context) error {
	conn, err := s.acquire(ctx)
	if err != nil {
		return err
	}
	return conn.Ping(ctx)
}

func (s *sqlConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	conn, err := s.acquire(ctx)
	if err != nil {
		return nil, err
	}
	return conn.ExecContext(ctx, query, args)
}

func (s *sqlConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	conn, err := s.acquire(ctx)
	if err != nil {
		return nil, err
	}
	return conn.QueryContext(ctx, query, args)
}

func (s *sqlConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if s.managed {
		return managedSQLTx{}, nil
	}
	conn, err := s.acquire(ctx)
	if err != nil {
		return nil, err
	}
	return conn.BeginTx(ctx, options)
}

// PrepareContext only validates the query, because the statement can run on any connection of the
// pool. pgx prepares it there.
func (s *sqlConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	conn, err := s.acquire(ctx)
	if err == nil {
		_, err = conn.Conn().Prepare(ctx, "", query)
	}
	if err != nil {
		return nil, err
	}
	return sqlStmt{s, query}, nil
}

// sqlStmt is a prepared statement of a sqlConn.
type sqlStmt struct {
	conn  *sqlConn
	query string
}

func (sqlStmt) Close() error  { return nil }
func (sqlStmt) NumInput() int { return -1 } // pgx checks the arguments

func (s sqlStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.ExecContext(ctx, s.query, args)
}

func (s sqlStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.QueryContext(ctx, s.query, args)
}

// The interfaces require the following methods, but package sql uses their variants with a context.

func (*sqlConn) Begin() (driver.Tx, error)                 { return nil, errors.ErrUnsupported }
func (*sqlConn) Prepare(string) (driver.Stmt, error)       { return nil, errors.ErrUnsupported }
func (sqlStmt) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (sqlStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }
