package object

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// observation records the last renewal count that this client saw for a session.
type observation struct {
	renewals uint64
	since    time.Time // when this count was first seen
}

// outage describes the last period in which this client could not reach the object. Other clients
// may have been cut off too, so sessions get a grace period afterwards. Otherwise the first client
// to reconnect would expire the sessions of all others.
type outage struct {
	since    time.Time // first failure of the ongoing outage, or zero if there is none
	duration time.Duration
	ended    time.Time
}

const (
	// An outage of at least TTL/outageDivisor triggers the grace period.
	outageDivisor = 3
	// The grace period lasts TTL/graceDivisor.
	graceDivisor = 2
)

// recordFailure records a failed request, which may start an outage.
func (s *Store) recordFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outage.since.IsZero() {
		s.outage.since = s.cfg.Clock.Now()
	}
}

// over ends the ongoing outage, if any.
func (q *outage) over(now time.Time) {
	if !q.since.IsZero() {
		*q = outage{duration: now.Sub(q.since), ended: now}
	}
}

// expiry returns the expiration time of a session, given the time at which its last renewal was
// observed.
func (q *outage) expiry(renewed time.Time, ttl time.Duration) time.Time {
	end := renewed.Add(ttl)
	longOutage := q.duration >= ttl/outageDivisor
	grace := q.ended.Add(ttl / graceDivisor)
	if longOutage && renewed.Before(q.ended) && grace.After(end) {
		return grace
	}
	return end
}

// recordRenewals records the renewal count of each session. The caller must hold mu.
func (s *Store) recordRenewals(now snapshot) {
	for id := range s.observations {
		if _, exists := now.state.Sessions[id]; !exists {
			delete(s.observations, id)
		}
	}
	for id, session := range now.state.Sessions {
		if was, seen := s.observations[id]; !seen || was.renewals != session.Renewals {
			s.observations[id] = observation{session.Renewals, now.at}
		}
	}
}

// expire removes from st the sessions that were not renewed within their TTL, and reports whether
// there were any.
func (s *Store) expire(st *state) (found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Clock.Now()
	for id, session := range st.Sessions {
		was, observed := s.observations[id]
		notRenewed := observed && was.renewals == session.Renewals
		if notRenewed && !now.Before(s.outage.expiry(was.since, session.TTL)) {
			st.end(id)
			found = true
		}
	}
	return found
}

// nextExpiry returns the earliest expiration time among the cached sessions. The caller must hold
// mu.
func (s *Store) nextExpiry() (at time.Time, found bool) {
	for id, session := range s.snapshot.state.Sessions {
		if end := s.outage.expiry(s.observations[id].since, session.TTL); !found || end.Before(at) {
			at = end
			found = true
		}
	}
	return at, found
}

// session implements dcs.Session.
type session struct {
	store *Store
	id    dcs.SessionID
	ttl   time.Duration
	// renewDelay delays each renewal. All nodes renew at the same interval, so two renewals that
	// collide once would otherwise collide every time.
	renewDelay atomic.Int64
}

// The renewal delay is at most maxRenewDelay and at most TTL/renewDelayDivisor.
const (
	maxRenewDelay     = 250 * time.Millisecond
	renewDelayDivisor = 40
)

var _ dcs.Prover = (*session)(nil)

// NewSession implements dcs.Store.
func (s *Store) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	if ttl <= 0 {
		return nil, fmt.Errorf("session ttl must be positive, got %s: %w", ttl, dcs.ErrInvalid)
	}
	id := dcs.SessionID(s.randomID())
	err := s.do(&call{ctx: ctx, op: "create session", on: string(id), writes: true, apply: func(st *state) error {
		st.Sessions[id] = heartbeat{TTL: ttl}
		return nil
	}})
	if err != nil {
		return nil, err
	}
	return &session{store: s, id: id, ttl: ttl}, nil
}

func (s *session) ID() dcs.SessionID  { return s.id }
func (s *session) TTL() time.Duration { return s.ttl }

// Renew implements dcs.Session.
func (s *session) Renew(ctx context.Context) error { return s.RenewIf(ctx, nil) }

// RenewIf implements dcs.Prover. It renews the session and checks the guards in a single write.
func (s *session) RenewIf(ctx context.Context, guards []dcs.Guard) error {
	if len(guards) > 0 {
		if err := (dcs.Txn{If: guards}).Validate(); err != nil {
			return err
		}
	}
	_ = timectx.Sleep(ctx, s.store.cfg.Clock, time.Duration(s.renewDelay.Load())) // cancellation is reported below
	renewal := call{ctx: ctx, op: "renew session", on: string(s.id), writes: true}
	attempts := 0
	proof, err := result(s.store, renewal, func(st *state) (proof, err error) {
		attempts++
		alive, exists := st.Sessions[s.id]
		if !exists {
			return nil, dcs.ErrSessionLost
		}
		alive.Renewals++
		alive.RenewedAt = s.store.cfg.Clock.Now().UnixMilli()
		st.Sessions[s.id] = alive
		return st.check(guards), nil
	})
	if err != nil {
		return err
	}
	if attempts > 1 { // the renewal collided with another write
		s.renewDelay.Store(int64(s.store.jitter(min(maxRenewDelay, s.ttl/renewDelayDivisor))))
	}
	if proof != nil {
		return fmt.Errorf("session %s was renewed: %w", s.id, proof)
	}
	return nil
}

// Close implements dcs.Session.
func (s *session) Close(ctx context.Context) error {
	return s.store.do(&call{ctx: ctx, op: "close session", on: string(s.id), writes: true, apply: func(st *state) error {
		st.end(s.id)
		return nil
	}})
}
