package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// Adopt takes over a lock that the same holder acquired in an earlier session, for example before a
// restart or before its lease expired during a store outage. The lock is identified by its fencing
// token, never by its value. A single transaction binds the key to the Locker's current session,
// sets its value and applies the operations in with.Then. The transaction requires that the key
// still has that token and that all guards in with.If hold. Afterward, the key no longer expires
// with the earlier session.
//
// The caller must ensure that no work is still running under the earlier session. It must also
// guard its own writes to the lock key by the key's revision. A delayed write that is guarded only
// by the token could be applied after the adoption and move the key back to the earlier session.
//
// The new lease's token is never smaller than token. It is equal on stores that preserve the token
// when a key moves to another session. On other stores it is greater, and the old token becomes
// invalid.
//
// Any earlier lease of this Locker on the key is forgotten, and its Release does nothing. A
// function that Hold is running under that lease continues under the new one, and this Locker
// cannot acquire the key again until the function returns. Delayed requests from this or an earlier
// attempt cannot be applied once the new lease is valid, nor after it is released.
//
// Adopt returns the errors of package dcs and the following:
//   - ErrHeld if this Locker has a valid lease on the key, or is acquiring or releasing one
//   - ErrLockLost if the key was deleted or has a different token
//   - ErrReleased if this Locker released the lock in its current session but has not yet deleted
//     the key
//   - dcs.ErrConflict if a guard in with.If failed
//   - ErrUnhealthy or ErrClosed
//
// dcs.ErrAmbiguous means that the transaction may have been applied, or may still be. If the error
// also wraps ErrLockLost, the lock is lost and only the outcome of the operations in with.Then is
// unknown. Otherwise Adopt can be retried with the same token; without a retry, the Locker deletes
// the key within a few renewals, or the key expires. After any other error nothing was applied,
// with one exception: if with.Then is empty, the key may have been moved before it was lost with
// ErrLockLost or dcs.ErrSessionLost.
func (l *Locker) Adopt(ctx context.Context, key string, token dcs.Revision, value []byte, with dcs.Txn) (*Lease, error) {
	a := &adoption{
		locker: l, key: key, value: slices.Clone(value), with: with,
		token: token,
	}
	return l.take(ctx, "adopt "+key, a.txn(dcs.Held(key, token), ""), a.run)
}

// adoption is one attempt by a Locker to move one of its own locks into its current session.
//
// Each transaction is guarded by the key's revision as just read. Therefore at most one of them is
// applied, and none can be applied after any other write to the key, in particular after the
// adoption has succeeded. If the key is bound to this session at a newer revision than was read,
// then this adoption must have written it, unless an earlier one had an unknown outcome.
type adoption struct {
	acquisition
	token dcs.Revision // fencing token in the earlier session

	repeated bool // an earlier adoption of this token in this session had an unknown outcome

	from    dcs.Revision // the key's revision when the last transaction was sent
	written dcs.Revision // revision of a transaction that was definitely applied
	refused error        // conflict error of the transaction that was guarded by the revision in from
}

// txn returns the transaction that moves the lock key and its companion key to a session, provided
// that the guard g holds. While the lock key exists, the companion key cannot belong to another
// holder.
func (a *adoption) txn(g dcs.Guard, id dcs.SessionID) dcs.Txn {
	return dcs.Txn{
		If:   append([]dcs.Guard{g}, a.with.If...),
		Then: append(a.writes(id), a.with.Then...),
	}
}

func (a *adoption) run(ctx context.Context) (*Lease, error) {
	if err := a.locker.inSession(ctx, a.claim); err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		kv, again, err := a.attempt(ctx)
		if err == nil {
			return a.succeed(ctx, kv)
		}
		if !again || try == attempts {
			return nil, a.fail(ctx, err)
		}
		if a.unknown > 0 && a.session.ctx.Err() == nil && a.pause(ctx, try) != nil {
			return nil, a.fail(ctx, err)
		}
	}
}

// claim fails if the key is in use or about to be deleted. The caller must hold mu.
func (a *adoption) claim(s *lockerSession) error {
	if err := a.acquisition.claim(s); err != nil {
		return err
	}
	if slices.Contains(s.leaks, leak{key: a.key, token: a.token}) {
		a.unclaim()
		return ErrReleased
	}
	a.repeated = s.adopting(a.key, a.token)
	return nil
}

// markUncertain records the adoption as having an unknown outcome before its transaction is sent.
// This keeps the Locker from closing the session in the store if the session ends locally in the
// meantime.
func (a *adoption) markUncertain() {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	if !a.session.ended && !a.session.adopting(a.key, a.token) {
		a.session.addLeak(leak{key: a.key, adopted: a.token})
	}
}

// attempt reads the key and moves it, unless an earlier attempt already did. It returns the key as
// bound to our session. On error, the again result reports whether a retry may succeed.
func (a *adoption) attempt(ctx context.Context) (kv dcs.KV, again bool, err error) {
	kv, again, err = a.readKey(ctx)
	if err != nil || a.moved(kv) {
		return kv, again, err
	}
	a.from = kv.Revision
	a.refused = nil
	a.markUncertain()
	err = a.session.call(ctx, "adopting "+a.key, func(ctx context.Context) error {
		a.sent = true
		guard := dcs.Guard{Key: a.key, Created: kv.Created, Revision: kv.Revision}
		rev, err := a.locker.cfg.Store.Commit(ctx, a.txn(guard, a.session.id))
		a.written = max(a.written, rev)
		return err
	})
	switch {
	case err == nil:
		a.unknown++ // until a read confirms the move
		return a.readKey(ctx)
	case errors.Is(err, dcs.ErrAmbiguous) || !dcs.SurelyNotDone(err):
		a.unknown++
		return kv, true, err
	case errors.Is(err, dcs.ErrConflict):
		a.refused = err
		return kv, true, err
	case errors.Is(err, dcs.ErrSessionLost):
		a.session.endIfLost(err, a.with.Then...)
		return kv, false, err
	}
	return kv, a.unknown > 0, err
}

// readKey reads the lock key. A nil error means that the key is the lock to be adopted, whether or
// not it has been moved to our session yet.
func (a *adoption) readKey(ctx context.Context) (kv dcs.KV, again bool, err error) {
	kv, err = a.session.get(ctx, a.key)
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		return kv, false, fmt.Errorf("the key was deleted: %w", ErrLockLost)
	case err != nil:
		return kv, a.unknown > 0 || a.refused != nil, readError(err)
	case a.moved(kv):
		return kv, false, nil
	case a.written != 0:
		return kv, false, fmt.Errorf("the key no longer belongs to session %s: %w", a.session.id, ErrLockLost)
	case !a.isTarget(kv):
		return kv, false, fmt.Errorf("the key was recreated at revision %d: %w", kv.Created, ErrLockLost)
	case a.refused != nil && kv.Revision == a.from:
		return kv, false, a.refused // the key is unchanged, so another guard failed
	}
	return kv, false, nil
}

// readError wraps the error of a failed read. It reports a context error as ErrUnavailable, because
// the caller of a write would otherwise have to assume that the outcome is unknown.
func readError(err error) error {
	if errors.Is(err, dcs.ErrUnavailable) || errors.Is(err, dcs.ErrClosed) || errors.Is(err, dcs.ErrInvalid) {
		return fmt.Errorf("read lock key: %w", err)
	}
	return fmt.Errorf("read lock key: %w: %w", dcs.ErrUnavailable, err)
}

// moved reports whether this adoption moved the key to our session.
func (a *adoption) moved(kv dcs.KV) bool {
	switch {
	case a.unknown == 0 || kv.Session != a.session.id || kv.Created < a.token:
		return false
	case a.written != 0:
		return kv.Revision >= a.written
	}
	return kv.Revision > a.from && !a.uncertain
}

// isTarget reports whether kv is the lock to be adopted. That is the case if its token matches, or
// if an earlier adoption with an unknown outcome moved the key and gave it a greater token.
func (a *adoption) isTarget(kv dcs.KV) bool {
	l := a.locker
	l.mu.Lock()
	defer l.unlock()
	if kv.Created <= a.token {
		return kv.Created == a.token
	}
	return slices.ContainsFunc(l.sessions, func(s *lockerSession) bool {
		// In its own session, this adoption must not mistake its own record for an earlier one.
		recordIsEarlier := s != a.session || a.repeated
		return s.id == kv.Session && s.adopting(a.key, a.token) && recordIsEarlier
	})
}

// succeed creates the lease and forgets earlier leases on the key.
func (a *adoption) succeed(ctx context.Context, kv dcs.KV) (*Lease, error) {
	l := a.locker
	s := a.session
	l.mu.Lock()
	a.unclaim()
	if s.expireIfDue() <= 0 {
		s.addLeak(leak{key: a.key, adopted: a.token})
		cause := context.Cause(s.ctx)
		l.unlock()
		return nil, fmt.Errorf("%w: the lock was moved to session %s, which expired before the response arrived: %w", dcs.ErrAmbiguous, s.id, cause)
	}
	ls := a.lease(ctx, kv.Created, kv.Revision)
	idle := l.forget(s, a.key)
	for _, old := range slices.Clone(l.stopping) {
		if old.key == a.key {
			old.stopped() // its work continues under the new lease
		}
	}
	l.logLater(func(log *slog.Logger) {
		log.Info("lock moved to a new session", "key", a.key, "token", uint64(kv.Created), "before", uint64(a.token), "session", s.id)
	})
	l.unlock()
	l.closeIdle(ctx, idle)
	return ls, nil
}

// forget drops all state about earlier leases on a key that was moved to s. It returns the sessions
// that have nothing left to release, which the caller must close. The caller must hold mu.
func (l *Locker) forget(s *lockerSession, key string) (idle []*lockerSession) {
	for _, other := range l.sessions {
		left := len(other.leases) + len(other.leaks)
		other.forgetAdoptions(key, 0)
		if other == s {
			continue
		}
		for _, ls := range slices.Clone(other.leases) {
			if ls.key == key {
				ls.gone = true
				other.drop(ls)
			}
		}
		if len(other.leases)+len(other.leaks) < left && other.claimFinish() {
			idle = append(idle, other)
		}
	}
	return idle
}

// dropAdoptions drops the pending adoptions of a lock that was lost. It returns the sessions that
// the caller must close. The caller must hold mu.
func (l *Locker) dropAdoptions(key string, token dcs.Revision) (idle []*lockerSession) {
	for _, s := range l.sessions {
		left := len(s.leaks)
		s.forgetAdoptions(key, token)
		if len(s.leaks) < left && s.claimFinish() {
			idle = append(idle, s)
		}
	}
	return idle
}

// closeIdle closes empty sessions, so that no delayed write can be applied in them. It waits for at
// most one request timeout: the sessions are no longer renewed anyway, and the new lease should not
// be held up.
func (l *Locker) closeIdle(ctx context.Context, idle []*lockerSession) {
	ctx, cancel := timectx.With(ctx, l.cfg.Clock, l.timing.Request, "closing earlier sessions")
	defer cancel()
	for _, s := range idle {
		if err := s.finish(ctx); err != nil {
			l.log.Warn("could not close session; it will expire", "session", s.id, "error", err)
		}
	}
}

// fail records any keys that the failed adoption may have leaked, and returns the error for the
// caller.
func (a *adoption) fail(ctx context.Context, err error) error {
	l := a.locker
	s := a.session
	fenced := errors.Is(err, ErrLockLost) // no delayed write can be applied anymore
	sure := fenced || errors.Is(err, dcs.ErrSessionLost)
	var idle []*lockerSession
	l.mu.Lock()
	a.unclaim()
	switch {
	case fenced:
		idle = l.dropAdoptions(a.key, a.token)
	case a.unknown > 0 && !sure:
		s.forgetAdoptions(a.key, 0) // reset, so that the next sweep skips the key again
		s.addLeak(leak{key: a.key, adopted: a.token})
	case !a.repeated:
		s.forgetAdoptions(a.key, a.token)
		if s.claimFinish() {
			idle = append(idle, s)
		}
	}
	if a.sent && a.unknown == 0 {
		s.suspect(a.key, refusalSweeps)
	}
	s.abandonIfLeaky()
	l.unlock()
	l.closeIdle(ctx, idle)

	// Once the lock or the adopting session is lost, an unknown outcome matters only for the
	// caller's own operations.
	outcomeIrrelevant := sure && len(a.with.Then) == 0
	switch {
	case a.unknown == 0 || outcomeIrrelevant || errors.Is(err, dcs.ErrAmbiguous):
		return err
	case fenced:
		return fmt.Errorf("%w: %w", dcs.ErrAmbiguous, err)
	}
	return fmt.Errorf("%w: %v", dcs.ErrAmbiguous, err) //nolint:errorlint // ErrAmbiguous must not wrap other sentinels
}
