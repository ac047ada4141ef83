package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// maxSize limits the bytes of keys and values in a transaction, and in a batch.
	maxSize = 1 << 20

	// contendedBatches is the number of batches that, after an errOvertaken, lock the head row
	// before they take their snapshot. That costs one more statement, but no other client can then
	// write between the snapshot and the update.
	contendedBatches = 32

	// A write that finds a row locked is retried with this backoff.
	minLockBackoff = 5 * time.Millisecond
	maxLockBackoff = 200 * time.Millisecond
)

// errFenced indicates that a write has to wait for a fenced transaction. The write is retried
// instead of waiting in the server, where it would block all other writes.
var errFenced = fmt.Errorf("%w: a fenced transaction is still using the key", dcs.ErrUnavailable)

// errOvertaken indicates that another client wrote between the snapshot of a batch and its update of
// the head row. The batch is retried.
var errOvertaken = fmt.Errorf("%w: another client wrote concurrently", dcs.ErrUnavailable)

// writeRequest is one transaction in a batch of writes.
type writeRequest struct {
	txn dcs.Txn

	revision  dcs.Revision
	err       error
	expiryDue bool // some session has outlived its TTL
}

// Commit implements [dcs.Store]. A transaction whose guards do not hold writes nothing.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	c := call{op: "commit", object: outcome.Keys(txn), writes: true}
	if size := sizeOf(txn); size > maxSize {
		return 0, fmt.Errorf("commit %s: keys and values have %d bytes, but the limit is %d: %w", c.object, size, maxSize, dcs.ErrInvalid)
	}
	// A batch can outlive this call, so it must not share memory with the caller.
	txn = dcs.Txn{If: slices.Clone(txn.If), Then: slices.Clone(txn.Then)}
	for i, op := range txn.Then {
		txn.Then[i].Value = append([]byte{}, op.Value...)
	}
	if len(txn.Then) == 0 {
		return 0, s.check(ctx, c, txn.If)
	}
	if s.watches.predictConflict(txn.If) {
		// The caller is waiting for a lock that is still held, and one query can confirm that.
		if err := s.check(ctx, c, txn.If); err != nil {
			return 0, err
		}
	}
	return s.write(ctx, c, txn)
}

func sizeOf(txn dcs.Txn) (size int) {
	for _, op := range txn.Then {
		size += len(op.Key) + len(op.Value)
	}
	return size
}

// write commits txn as part of a batch.
func (s *Store) write(ctx context.Context, c call, txn dcs.Txn) (revision dcs.Revision, err error) {
	attempt := func() (expiryDue bool, err error) {
		err = s.retryWhileLocked(ctx, c, func() error {
			r := &writeRequest{txn: txn}
			if err := s.writes.do(ctx, c, r); err != nil {
				return err
			}
			revision = r.revision
			expiryDue = r.expiryDue
			return s.callError(ctx, c, r.err)
		})
		return expiryDue, err
	}
	expiryDue, err := attempt()
	switch {
	case expiryDue && errors.Is(err, dcs.ErrConflict):
		// The conflicting key may belong to an expired session.
		if s.expire(ctx) {
			_, err = attempt()
		}
	case expiryDue:
		s.expireInBackground()
	}
	if err != nil || !slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return !op.Delete }) {
		return 0, err
	}
	return revision, nil
}

// retryWhileLocked repeats a write for as long as it is rejected because of another transaction.
func (s *Store) retryWhileLocked(ctx context.Context, c call, write func() error) error {
	for backoff := minLockBackoff; ; backoff = min(2*backoff, maxLockBackoff) {
		err := write()
		if errors.Is(err, errOvertaken) {
			continue
		}
		if code := sqlState(err); code != codeLockTimeout && code != codeDeadlock && !errors.Is(err, errFenced) {
			return err
		}
		if timectx.Sleep(ctx, s.cfg.Clock, backoff) != nil {
			return fmt.Errorf("%w; last attempt: %w", c.interrupted(ctx), err)
		}
	}
}

// independentWrites returns a batch filter that accepts a transaction only if it writes no key that
// another one uses, and uses no key that another one writes. The transactions of a batch can then
// be evaluated on one snapshot and share one revision.
func independentWrites() func(*writeRequest) bool {
	written := map[string]bool{} // false for a key that is only guarded
	size := 0
	return func(r *writeRequest) bool {
		if size > 0 && size+sizeOf(r.txn) > maxSize {
			return false
		}
		for _, g := range r.txn.If {
			if written[g.Key] {
				return false
			}
		}
		for _, op := range r.txn.Then {
			if _, used := written[op.Key]; used {
				return false
			}
		}
		size += sizeOf(r.txn)
		for _, g := range r.txn.If {
			written[g.Key] = false
		}
		for _, op := range r.txn.Then {
			written[op.Key] = true
		}
		return true
	}
}

// opColumns holds the operations of a batch as array parameters. A deletion has a nil value.
type opColumns struct {
	requests       []int32
	keys, sessions []string
	values         [][]byte

	hasPuts, hasDeletes bool
}

func (c *opColumns) add(request int, ops []dcs.Op) {
	for _, op := range ops {
		if op.Delete {
			op.Value = nil
			c.hasDeletes = true
		} else {
			c.hasPuts = true
		}
		c.requests = append(c.requests, int32(request)) //nolint:gosec // at most maxBatchRequests
		c.keys = append(c.keys, op.Key)
		c.values = append(c.values, op.Value)
		c.sessions = append(c.sessions, string(op.Session))
	}
}

// sendWrites commits a batch in one database transaction and one round trip.
func (s *Store) sendWrites(ctx context.Context, conn *pgx.Conn, requests []*writeRequest, sent func()) error {
	if len(requests) == 1 && s.lockFirst == 0 {
		if applied, err := s.sendLockWrite(ctx, conn, requests[0], sent); applied || err != nil {
			return err
		}
	}
	var (
		all    []int32
		guards guardColumns
		ops    opColumns
	)
	for i, r := range requests {
		all = append(all, int32(i))
		guards.add(i, r.txn.If, &s.owned)
		ops.add(i, r.txn.Then)
	}
	statement := s.sql.write
	if !ops.hasDeletes {
		statement = s.sql.writePuts
	} else if !ops.hasPuts {
		statement = s.sql.writeDeletes
	}
	var (
		format                  int
		revision                uint64 // zero if nothing was written
		expiryDue               bool
		conflicts, lost, fenced []int
	)
	pipeline := newTransaction()
	if s.lockFirst > 0 {
		s.lockFirst--
		pipeline.Queue(s.sql.lockHead)
	}
	args := guards.args(all, guards.requests, ops.requests, ops.keys, ops.values, ops.sessions)
	pipeline.Queue(statement, args...).QueryRow(func(row pgx.Row) error {
		return row.Scan(&format, &revision, &conflicts, &lost, &fenced, &expiryDue, nil)
	})
	sent()
	if err := s.commitWithHead(ctx, conn, pipeline); err != nil {
		return err
	}
	if err := checkFormat(format); err != nil {
		return err
	}

	for _, r := range requests {
		r.revision = dcs.Revision(revision)
		r.expiryDue = expiryDue
		if revision == 0 {
			r.err = errOvertaken
		}
	}
	for _, i := range fenced {
		requests[i].err = errFenced
	}
	for _, n := range conflicts {
		i, err := guards.conflict(n)
		requests[i].err = err
	}
	for _, i := range lost {
		requests[i].err = dcs.ErrSessionLost
	}
	if slices.ContainsFunc(requests, func(r *writeRequest) bool { return errors.Is(r.err, errOvertaken) }) {
		s.lockFirst = contendedBatches
	} else if !slices.ContainsFunc(requests, func(r *writeRequest) bool { return r.err == nil }) {
		s.lockFirst = 0 // the callers are only waiting for a lock, and waiting must stay read-only
	}
	for _, r := range requests {
		if r.err == nil {
			s.owned.apply(r.txn.Then, r.revision)
			s.watches.wake()
		}
	}
	return nil
}

// sendLockWrite tries to commit a Locker's acquisition or release with a specialized statement. It
// returns false if the transaction has another form or was not applied for any reason.
func (s *Store) sendLockWrite(ctx context.Context, conn *pgx.Conn, r *writeRequest, sent func()) (applied bool, err error) {
	guards := r.txn.If
	ops := r.txn.Then
	if len(guards) == 0 || len(ops) == 0 {
		return false, nil
	}
	var (
		columns   opColumns
		statement string
		args      []any
	)
	columns.add(0, ops)
	creates := func(g dcs.Guard, op dcs.Op) bool { return g.Absent && g.Key == op.Key && op.Session == ops[0].Session }
	g := guards[0]
	guardsOneLock := len(guards) == 1 && g.Revision != 0 && g.Created != 0
	switch {
	case ops[0].Session != "" && slices.EqualFunc(guards, ops, creates):
		statement = s.sql.acquire
		args = []any{columns.keys, columns.values, string(ops[0].Session)}
	case guardsOneLock && !columns.hasPuts:
		session := s.owned.sessionOf(g.Key, g.Revision)
		statement = s.sql.release
		args = []any{columns.keys, g.Key, bigint(g.Revision), bigint(g.Created), string(session)}
	default:
		return false, nil
	}
	pipeline := newTransaction()
	pipeline.Queue(statement, args...).Query(func(rows pgx.Rows) error {
		tag, err := pgx.ForEachRow(rows, []any{(*uint64)(&r.revision), &r.expiryDue, nil}, func() error { return nil })
		applied = tag.RowsAffected() > 0
		return err
	})
	sent()
	if err := s.commitWithHead(ctx, conn, pipeline); err != nil || !applied {
		return false, err
	}
	s.owned.apply(ops, r.revision)
	s.watches.wake()
	return true, nil
}

// commitWithHead commits a transaction that locks the head row.
//
// If the network fails in the middle of such a pipeline, the server keeps the lock while it waits
// for the rest, and none of its timeouts applies. So after a lock timeout, commitWithHead
// terminates any backend that is stuck in that state.
func (s *Store) commitWithHead(ctx context.Context, conn *pgx.Conn, pipeline *pgx.Batch) error {
	err := commit(ctx, conn, pipeline)
	if sqlState(err) == codeLockTimeout {
		if _, rollbackErr := conn.Exec(ctx, "ROLLBACK"); rollbackErr == nil {
			s.terminate(ctx, conn, s.sql.stalledWriters, "its client stopped in the middle of a write")
		}
	}
	return err
}
