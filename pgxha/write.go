package pgxha

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ErrOutcomeUnknown indicates that [Cluster.Write] sent COMMIT and could not determine the outcome,
// usually because the context ended first. The transaction may have committed, or may still commit;
// [Cluster.Settle] determines which. The error can also match the context's error, so test for
// ErrOutcomeUnknown first.
var ErrOutcomeUnknown = errors.New("pgxha: the outcome of the commit is unknown")

// ErrNoMarker accompanies [ErrOutcomeUnknown] if the outcome can never be determined, because the
// transaction has no row in pghad.commit_markers.
var ErrNoMarker = errors.New("the transaction has no row in pghad.commit_markers")

var errEndedByFunction = errors.New("pgxha: the function must not commit or roll back the transaction")

// Write is like [pgx.BeginTxFunc], but commits the effects of fn exactly once. The pool must have
// been created from the configuration that was passed to [Follow]. The CommitQuery of options must
// be empty.
//
// Write runs fn again after a lost connection, a serialization failure, a deadlock or an outside
// change to pghad.commit_markers, so fn must have no effects outside the transaction. It must return
// the errors of its statements, and must not commit or roll back.
//
// If COMMIT gets no reply, Write finds out from the current primary whether the
// transaction has committed, and runs fn again only if it has not and never will.
//
// A nil error means that exactly one run of fn, the last one, has committed. An error that matches
// [ErrOutcomeUnknown] means that at most one run has committed; pass the token to [Cluster.Settle].
// After any other error, none has. Write is only as durable as the cluster: in async mode, or with a
// lowered synchronous_commit, a failover can lose the commit.
//
// Write records each transaction in the table pghad.commit_markers, which it creates on first use. A
// read-only transaction cannot be recorded, so its token is empty. After an unanswered commit it is
// run again, which can repeat a NOTIFY. If it has written rows, as to a temporary table, it fails
// with [ErrNoMarker] instead.
func (c *Cluster) Write(ctx context.Context, pool *pgxpool.Pool, options pgx.TxOptions, fn func(pgx.Tx) error) (Token, error) {
	if options.CommitQuery != "" {
		return "", errors.New("pgxha: invalid transaction options: Write does not support CommitQuery")
	}
	return c.write(ctx, pool, func() (attempt, error) {
		conn, err := acquire(ctx, pool.Acquire)
		if err != nil {
			return attempt{}, err
		}
		defer conn.Release()
		return attemptWrite(ctx, conn.Conn(), options, fn), nil
	})
}

// write calls try until the transaction has committed. An error from try means that it could not get
// a connection.
func (c *Cluster) write(ctx context.Context, pool *pgxpool.Pool, try func() (attempt, error)) (_ Token, err error) {
	defer func() {
		if errors.Is(err, ErrOutcomeUnknown) {
			c.counters.unknown.Add(1)
		}
	}()
	for r := (retrier{}); ; c.counters.retries.Add(1) {
		a, err := try()
		if err != nil {
			return "", err
		}
		if a.unanswered {
			committed, err := c.Settle(ctx, pool, a.marker.token())
			if err != nil {
				return a.marker.token(), fmt.Errorf("%w; the commit failed with: %s", err, a.err.Error())
			}
			c.counters.resolved.Add(1)
			c.log.InfoContext(ctx, "resolved an unanswered commit", "committed", committed, "cause", a.err)
			if committed {
				a.err = nil
			}
		}
		if a.err == nil {
			return a.marker.token(), nil
		}
		if err := r.wait(ctx, a.err, a.lost); err != nil {
			return "", err
		}
	}
}

// attempt is the result of one run of a transaction.
type attempt struct {
	row        *markerRow // valid only until the connection is released
	marker     marker     // zero if the transaction is read-only
	err        error
	lost       bool // the connection is closed
	unanswered bool // COMMIT may have been sent for a transaction that has written
}

// attemptWrite runs the transaction once.
func attemptWrite(ctx context.Context, conn *pgx.Conn, options pgx.TxOptions, fn func(pgx.Tx) error) (a attempt) {
	var tx managedTx
	defer func() {
		a.lost = conn.IsClosed()
		if tx.Tx != nil && conn.PgConn().TxStatus() != 'I' {
			_ = tx.Tx.Rollback(ctx) // If this fails, the connection is closed.
		}
	}()
	if options.AccessMode == pgx.ReadOnly {
		a.row = &markerRow{}
	} else if a.row, a.err = nextMarker(ctx, conn); a.err != nil {
		return a
	}
	a.marker = a.row.marker
	if tx.Tx, a.err = conn.BeginTx(ctx, options); a.err != nil {
		return a
	}
	a.err = fn(&tx)
	switch {
	case !conn.IsClosed() && conn.PgConn().TxStatus() == 'I':
		a.err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, errEndedByFunction)
	case a.err != nil:
	case tx.ended:
		a.err = errEndedByFunction
	case ctx.Err() != nil:
		a.err = ctx.Err()
	case conn.IsClosed():
		a.err = pgconn.ErrConnClosed
	case conn.PgConn().IsBusy():
		a.err = errors.New("pgxha: the function returned without closing its rows or batch results")
	case conn.PgConn().TxStatus() == 'E':
		a.err = pgx.ErrTxCommitRollback
	default:
		a.err = traceCommit(ctx, conn, a.finish)
	}
	return a
}

// finish records and commits the transaction.
func (a *attempt) finish(ctx context.Context, conn *pgx.Conn) error {
	if err := a.row.commitPipelined(ctx, conn); !errors.Is(err, errNotPipelined) {
		a.unanswered = err != nil && conn.IsClosed()
		return err
	}
	epilogue, err := a.row.record(ctx, conn)
	written := "t"
	if errors.Is(err, errReadOnly) {
		a.marker = marker{}
		written, err = query(ctx, conn, hasWrittenSQL)
	}
	if err != nil {
		return err
	}
	_, err = commit(ctx, conn, epilogue)
	a.unanswered = err != nil && conn.IsClosed() && written == "t"
	return err
}

// managedTx is a transaction that only this package may end.
type managedTx struct {
	pgx.Tx

	ended bool // the application has tried to end it
}

func (tx *managedTx) Commit(context.Context) error {
	tx.ended = true
	return errEndedByFunction
}

func (tx *managedTx) Rollback(ctx context.Context) error { return tx.Commit(ctx) }

// Settle reports whether the transaction for which [Cluster.Write] returned token has committed. The
// answer is final, so the transaction may be run again if it is false. Any process that uses the same
// database can call Settle, any number of times, for up to 23 hours after the transaction.
//
// Settle waits until the transaction has ended and a primary can commit. Unless the token is
// invalid, an error matches [ErrOutcomeUnknown]. It also matches [ErrNoMarker] if trying again
// cannot help.
func (c *Cluster) Settle(ctx context.Context, pool *pgxpool.Pool, token Token) (committed bool, err error) {
	m, err := token.marker()
	if err != nil {
		return false, err
	} else if m.id == "" {
		return false, unknownOutcome(ctx, ErrNoMarker)
	}
	for try := 0; ; try++ {
		conn, err := acquire(ctx, pool.Acquire)
		if err != nil {
			return false, unknownOutcome(ctx, err)
		}
		committed, err := m.committed(ctx, conn.Conn())
		retry := conn.Conn().IsClosed() || transient(err) || sqlState(err) == lockNotAvailable
		conn.Release()
		if err == nil {
			return committed, nil
		} else if !retry || !backoff(ctx, try) {
			return false, unknownOutcome(ctx, err)
		}
	}
}

// unknownOutcome returns ErrOutcomeUnknown with a cause. It does not wrap a server's error, so that
// no caller takes its SQLSTATE for a rollback.
func unknownOutcome(ctx context.Context, cause error) error {
	if errors.Is(cause, ErrNoMarker) || tableMissing(cause) {
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, ErrNoMarker)
	}
	return errors.Join(fmt.Errorf("%w: %s", ErrOutcomeUnknown, cause.Error()), ctx.Err())
}
