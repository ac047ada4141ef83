package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
)

// Lease identifies one acquisition of a lock. A *lock.Lease implements it.
//
// Fence also uses two optional methods of *lock.Lease, which a wrapper should forward: it compares
// Session() dcs.SessionID with the lock's session, and it rejects a lease whose Check() error
// fails.
type Lease interface {
	Key() string
	Token() dcs.Revision
}

// ErrNotHeld indicates that the lease no longer holds its lock. The caller must roll back the
// transaction.
var ErrNotHeld = errors.New("lock is no longer held")

// Fence ensures that tx can commit only while the lease holds its lock. It returns [ErrNotHeld] if
// the lease has ended or another client may hold the lock. Otherwise no other client can acquire
// the lock until tx has ended. The transaction must be a read-write transaction in the store's
// database. Call Fence first, outside of any savepoint, and return its error:
//
//	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		if err := store.Fence(ctx, tx, lease); err != nil {
//			return err
//		}
//		_, err := tx.Exec(ctx, "UPDATE ...")
//		return err
//	})
//
// A stalled holder does not keep the lock. The server terminates the transaction if it stays idle
// for the session's TTL. A waiting client terminates it when the session has expired, provided that
// the client's role may signal the holder's backend; see the package documentation.
func (s *Store) Fence(ctx context.Context, tx pgx.Tx, lease Lease) error {
	return s.fence(lease, func(args ...any) (bool, error) {
		tag, err := tx.Exec(ctx, s.sql.fence, args...)
		return tag.RowsAffected() > 0, err
	})
}

// FenceSQL is like [Store.Fence] for a database/sql transaction.
func (s *Store) FenceSQL(ctx context.Context, tx *sql.Tx, lease Lease) error {
	return s.FenceTx(ctx, tx, lease)
}

// FenceTx is like [Store.Fence] for any wrapper of a database/sql transaction. With GORM, with or
// without PrepareStmt:
//
//	err := db.Transaction(func(tx *gorm.DB) error {
//		if err := store.FenceTx(ctx, tx.Statement.ConnPool, lease); err != nil {
//			return err
//		}
//		return tx.Create(&invoice).Error
//	})
//
// Fencing has no effect outside of a transaction, so FenceTx returns [dcs.ErrInvalid] unless tx also
// has Commit and Rollback methods.
func (s *Store) FenceTx(ctx context.Context, tx interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}, lease Lease,
) error {
	if _, ok := tx.(driver.Tx); !ok {
		return fmt.Errorf("could not fence a transaction with lock %s: %T is not a transaction: %w", lease.Key(), tx, dcs.ErrInvalid)
	}
	return s.fence(lease, func(args ...any) (found bool, err error) {
		rows, err := tx.QueryContext(ctx, s.sql.fence, args...)
		if err != nil {
			return false, err
		}
		defer rows.Close() //nolint:errcheck // Next has closed the rows, and Err reports the result
		for rows.Next() {
			found = true
		}
		return found, rows.Err()
	})
}

// fence runs the fencing statement by calling the query function, which reports whether the
// statement returned a row.
func (s *Store) fence(lease Lease, query func(args ...any) (bool, error)) error {
	key := lease.Key()
	token := lease.Token()
	// A failover or restore can bring back the key of a lease that has already ended.
	if checker, ok := lease.(interface{ Check() error }); ok {
		if err := checker.Check(); err != nil {
			return fmt.Errorf("%w: %w", ErrNotHeld, err)
		}
	}
	session := s.owned.sessionOf(key, token)
	if bound, ok := lease.(interface{ Session() dcs.SessionID }); ok {
		session = bound.Session()
	}
	switch held, err := query(key, bigint(token), string(session)); {
	case sqlState(err) == codeReadOnly:
		return fmt.Errorf("could not fence the transaction with lock %s: it is read-only; use a read-write transaction on the primary: %w",
			key, dcs.ErrUnavailable)
	case err != nil:
		return fmt.Errorf("could not fence the transaction with lock %s: %w", key, s.classify(err))
	case !held:
		return fmt.Errorf("%w: %s with token %d", ErrNotHeld, key, token)
	}
	return nil
}
