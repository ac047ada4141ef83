package postgres

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/internal/timectx"
)

// clockJumpThreshold is the change in the offset between the server's clock and the client's, in
// seconds, beyond which the server's clock is considered to have jumped. The duration of the
// queries that measured the offset is added to this threshold.
const clockJumpThreshold = 0.25

// expiryState tracks when sessions expire by this client's clock. The server has no background
// process, so clients expire sessions.
type expiryState struct {
	epoch        time.Time   // an arbitrary fixed time for measuring the clock offset
	inBackground atomic.Bool // expireInBackground is running

	mu       sync.Mutex
	sessions map[string]observedSession
	// offset is the server's wall clock minus the time since epoch, in seconds. It only changes when
	// a clock is set or another server takes over.
	offset    float64
	latency   float64 // duration of the query that measured offset, in seconds
	connected bool    // the last poll succeeded

	// Attempts to delete an expired session back off while fenced transactions still use its keys.
	backoff time.Duration
	retryAt time.Time
}

type observedSession struct {
	renewals int64
	expires  time.Time // expiry time on the client's clock, unless the session is renewed
}

// sessionRow is a row of the sessions table. All times are in seconds.
type sessionRow struct {
	id             string
	renewals       int64
	ttl, remaining float64
	now            float64 // the server's wall clock
}

// observe records the session rows from a query, given the times at which the query was sent and
// its response arrived.
func (e *expiryState) observe(rows []sessionRow, sent, answered time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	restart := !e.connected
	if len(rows) > 0 {
		offset := rows[0].now - answered.Sub(e.epoch).Seconds()
		latency := answered.Sub(sent).Seconds()
		restart = restart || math.Abs(offset-e.offset) > clockJumpThreshold+max(latency, e.latency)
		e.offset = offset
		e.latency = latency
	}
	previous := e.sessions
	e.sessions = make(map[string]observedSession, len(rows))
	e.connected = true
	for _, row := range rows {
		seen, known := previous[row.id]
		switch {
		case row.renewals < 0: // already expired
			seen.expires = answered
		case restart: // the holder may have been disconnected too, or the server's clock has changed
			seen.expires = answered.Add(seconds(row.ttl))
		case !known || seen.renewals != row.renewals:
			seen.expires = answered.Add(seconds(min(max(row.remaining, 0), row.ttl)))
		}
		e.sessions[row.id] = observedSession{row.renewals, seen.expires}
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// reset discards all observations, because polling has failed or stopped.
func (e *expiryState) reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sessions = nil
	e.connected = false
}

// overdue returns the sessions that were observed for their whole TTL without a renewal.
func (e *expiryState) overdue(now time.Time) (ids []string, renewals []int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, seen := range e.sessions {
		if !now.Before(seen.expires) {
			ids = append(ids, id)
			renewals = append(renewals, seen.renewals)
		}
	}
	return ids, renewals
}

// next returns the earliest time at which an observed session should be expired.
func (e *expiryState) next() (at time.Time, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, seen := range e.sessions {
		expires := seen.expires
		if expires.Before(e.retryAt) {
			expires = e.retryAt
		}
		if !ok || expires.Before(at) {
			at = expires
			ok = true
		}
	}
	return at, ok
}

func (e *expiryState) backingOff(now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return now.Before(e.retryAt)
}

// attempted updates the backoff after an attempt to expire sessions.
func (e *expiryState) attempted(now time.Time, incomplete bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if incomplete {
		e.backoff = min(max(2*e.backoff, minBackoff), maxBackoff)
	} else {
		e.backoff = 0
	}
	e.retryAt = now.Add(e.backoff)
}

// expire deletes expired sessions with their keys, and reports whether it ran. Errors are dropped,
// because the next poll or write tries again.
func (s *Store) expire(ctx context.Context) bool {
	return !s.expiry.backingOff(s.cfg.Clock.Now()) &&
		s.expiries.do(ctx, call{op: "expire sessions in", object: s.cfg.Tables}, struct{}{}) == nil
}

// expireInBackground starts expire, unless an earlier call is still running.
func (s *Store) expireInBackground() {
	if s.expiry.inBackground.Swap(true) {
		return
	}
	s.spawn(func() {
		defer s.expiry.inBackground.Store(false)
		ctx, cancel := timectx.With(s.ctx, s.cfg.Clock, batchTimeout, "expiring sessions")
		defer cancel()
		s.expire(ctx)
	})
}

// sendExpiry marks sessions as expired and deletes their keys. It terminates the fenced transactions
// that still use such a key, so that the next attempt can delete the key.
func (s *Store) sendExpiry(ctx context.Context, conn *pgx.Conn, _ []struct{}, sent func()) error {
	ids, renewals := s.expiry.overdue(s.cfg.Clock.Now())
	pipeline := s.lockHead()
	pipeline.Queue(s.sql.markExpired, ids, renewals)
	pipeline.Queue(s.sql.extendOnce)
	remaining, err := s.deleteSessions(ctx, conn, pipeline, "", sent)
	if remaining {
		s.terminate(ctx, conn, s.sql.stalledHolders, "it is fenced by a lock whose session has expired")
	}
	s.expiry.attempted(s.cfg.Clock.Now(), remaining || err != nil)
	return err
}

// terminate terminates the backends that the given query selects. That requires membership in their
// role or in pg_signal_backend.
func (s *Store) terminate(ctx context.Context, conn *pgx.Conn, query, reason string) {
	var terminated []int
	err := conn.QueryRow(ctx, "SELECT ARRAY(SELECT pid FROM ("+query+" OFFSET 0) AS stalled WHERE pg_terminate_backend(pid))").Scan(&terminated)
	switch {
	case err != nil && ctx.Err() == nil:
		s.cfg.Logger.WarnContext(ctx, "could not terminate a transaction that is blocking a lock operation", "reason", reason, "error", err)
	case len(terminated) > 0:
		s.cfg.Logger.WarnContext(ctx, "terminated a transaction that was blocking a lock operation", "reason", reason, "pids", terminated)
	}
}
