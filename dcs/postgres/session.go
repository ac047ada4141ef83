package postgres

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
)

// session implements [dcs.Session] with a row of the sessions table.
type session struct {
	store *Store
	id    dcs.SessionID
	ttl   time.Duration

	renewals atomic.Int64 // the counter that the last renewal returned
}

var (
	_ dcs.Prover           = (*session)(nil)
	_ leasing.GuardLimiter = (*session)(nil)
)

const (
	// minTTL leaves room for renewals, which take several milliseconds each.
	minTTL = time.Second
	maxTTL = 24 * time.Hour
)

// NewSession implements [dcs.Store]. Session IDs are random, so a failover or restore of the
// database cannot cause one to be reused.
func (s *Store) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	if ttl < minTTL || ttl > maxTTL {
		return nil, fmt.Errorf("session TTL must be between %s and %s, not %s: %w", minTTL, maxTTL, ttl, dcs.ErrInvalid)
	}
	id := rand.Text()
	c := call{op: "create session", object: id, writes: true}
	err := s.do(ctx, s.renewalPool, c, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
		pipeline := newTransaction()
		pipeline.Queue(s.sql.newSession, id, ttl)
		sent()
		return commit(ctx, conn, pipeline)
	})
	if err != nil {
		return nil, err
	}
	s.owned.addSession(dcs.SessionID(id))
	return &session{store: s, id: dcs.SessionID(id), ttl: ttl}, nil
}

func (s *session) ID() dcs.SessionID  { return s.id }
func (s *session) TTL() time.Duration { return s.ttl }

// MaxGuards lets one renewal verify thousands of locks on the renewal connection.
func (s *session) MaxGuards() int { return 1 << 15 }

// Renew implements [dcs.Session].
func (s *session) Renew(ctx context.Context) error { return s.RenewIf(ctx, nil) }

// RenewIf implements [dcs.Prover] in one transaction. It does not lock the head row, so it never
// waits for other writes.
func (s *session) RenewIf(ctx context.Context, guards []dcs.Guard) error {
	if len(guards) > 0 {
		if err := (dcs.Txn{If: guards}).Validate(); err != nil {
			return err
		}
	}
	var (
		columns     guardColumns
		renewals    int64 // zero if the session does not exist
		resurrected bool
		failed      []int
	)
	columns.add(0, guards, &s.store.owned)
	previous := s.renewals.Load()
	keys, revisions := s.store.owned.replaced(s.id)
	c := call{op: "renew session", object: string(s.id), writes: true}
	err := s.store.do(ctx, s.store.renewalPool, c, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
		pipeline := newTransaction()
		pipeline.Queue(s.store.sql.renew, string(s.id), keys, revisions).QueryRow(func(row pgx.Row) error {
			return row.Scan(&renewals, &resurrected)
		})
		if len(guards) > 0 {
			pipeline.Queue(s.store.sql.check, columns.args()...).QueryRow(func(row pgx.Row) error {
				return row.Scan(nil, &failed)
			})
		}
		sent()
		return commit(ctx, conn, pipeline)
	})
	if err != nil {
		return err
	}
	if renewals == 0 {
		return fmt.Errorf("renew session %s: %w", s.id, dcs.ErrSessionLost)
	}
	// The database has lost acknowledged writes if a replaced or deleted key has reappeared, or if
	// the renewal counter has not advanced. If the repair fails, store the maximum counter value,
	// so that the next renewal detects the loss again and retries the repair.
	if lostWrites := resurrected || renewals <= previous; !lostWrites || s.deleteResurrected(ctx) == nil {
		s.renewals.Store(renewals)
		s.store.owned.forgetReplaced(s.id, revisions)
	} else {
		s.renewals.Store(math.MaxInt64)
	}
	if len(failed) > 0 {
		_, err := columns.conflict(failed[0])
		return fmt.Errorf("session %s was renewed, but %w", s.id, err)
	}
	return nil
}

// deleteResurrected deletes the session's keys that a failover or restore has brought back. Nothing
// else would release these locks for as long as the session is renewed.
func (s *session) deleteResurrected(ctx context.Context) error {
	store := s.store
	c := call{op: "repair session", object: string(s.id), writes: true}
	var txn dcs.Txn
	err := store.do(ctx, store.renewalPool, c, func(ctx context.Context, conn *pgx.Conn, _ func()) error {
		rows, err := conn.Query(ctx, store.sql.sessionKeys, string(s.id))
		if err != nil {
			return err
		}
		var found keyRevision
		txn = dcs.Txn{}
		_, err = pgx.ForEachRow(rows, []any{&found.key, (*uint64)(&found.revision)}, func() error {
			if store.owned.superseded(found) {
				txn.If = append(txn.If, dcs.At(found.key, found.revision))
				txn.Then = append(txn.Then, dcs.Op{Key: found.key, Delete: true})
			}
			return nil
		})
		return err
	})
	if err == nil && len(txn.Then) > 0 {
		_, err = store.write(ctx, c, txn)
	}
	if err == nil {
		store.cfg.Logger.WarnContext(ctx, "the database has lost acknowledged writes", "session", s.id, "deleted_keys", len(txn.Then))
	}
	return err
}

// Close implements [dcs.Session]. It immediately deletes the keys that no fenced transaction uses,
// and waits for the fenced transactions that use the other keys.
func (s *session) Close(ctx context.Context) error {
	store := s.store
	c := call{op: "close session", object: string(s.id), writes: true}
	err := store.retryWhileLocked(ctx, c, func() error {
		return store.do(ctx, store.pool, c, func(ctx context.Context, conn *pgx.Conn, sent func()) error {
			remaining, err := store.deleteSessions(ctx, conn, store.lockHead(), string(s.id), sent)
			if err == nil && remaining {
				return errFenced
			}
			return err
		})
	})
	if err == nil {
		store.owned.removeSession(s.id)
	}
	return err
}

// lockHead returns a pipeline that starts a transaction and locks the single row of the head table,
// which serializes all writes.
func (s *Store) lockHead() *pgx.Batch {
	pipeline := newTransaction()
	pipeline.Queue(s.sql.lockHead)
	return pipeline
}

// deleteSessions completes a pipeline from lockHead. It deletes the session with the given ID, or
// all expired sessions if the ID is empty. It reports whether a session remains because fenced
// transactions still use its keys.
func (s *Store) deleteSessions(ctx context.Context, conn *pgx.Conn, pipeline *pgx.Batch, id string, sent func()) (remaining bool, err error) {
	var format int
	pipeline.Queue(s.sql.deleteSessionKeys, id)
	pipeline.Queue(s.sql.deleteSessions, id).QueryRow(func(row pgx.Row) error { return row.Scan(&format, &remaining) })
	sent()
	if err := s.commitWithHead(ctx, conn, pipeline); err != nil {
		return false, err
	}
	s.watches.wake()
	return remaining, checkFormat(format)
}
