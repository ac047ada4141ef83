package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// acquisition is one attempt by a Locker to acquire a lock.
//
// If the outcome of the transaction is unknown, the same transaction is sent again. If the retry
// succeeds, the first transaction cannot be applied while the lock is held. If the retry conflicts
// and the key is bound to this Locker's session, then this acquisition must have written it, unless
// an earlier acquisition of the same key also had an unknown outcome. A write that could still be
// applied later is recorded as a leak in the session.
//
// Rejections are not fully trusted either, because the store or a gateway in front of it may report
// an error or a conflict for a write that was applied. A key that is bound to this session but is
// not used by a lease or another acquisition is left over from such a write. It is deleted, which
// frees the lock.
type acquisition struct {
	locker *Locker
	key    string
	value  []byte
	with   dcs.Txn

	session   *lockerSession
	uncertain bool // an earlier acquisition of the key in this session had an unknown outcome
	unknown   int  // number of our transactions that may have been or may still be applied
	sent      bool // at least one transaction was sent
	// companion is the revision of an unused companion key in our session, left over from a lease
	// whose lock key was deleted manually. If it is zero, the transaction requires the companion
	// key to be absent.
	companion dcs.Revision
}

// txn returns the transaction that acquires the lock in the given session.
func (a *acquisition) txn(id dcs.SessionID) dcs.Txn {
	companion := dcs.Guard{Key: a.key + twinSuffix, Absent: a.companion == 0, Revision: a.companion}
	return dcs.Txn{
		If:   append([]dcs.Guard{{Key: a.key, Absent: true}, companion}, a.with.If...),
		Then: append(a.writes(id), a.with.Then...),
	}
}

// writes returns the operations that bind the lock key and its companion key to a session.
func (a *acquisition) writes(id dcs.SessionID) []dcs.Op {
	return []dcs.Op{
		{Key: a.key, Value: a.value, Session: id},
		{Key: a.key + twinSuffix, Value: a.value, Session: id},
	}
}

func (a *acquisition) run(ctx context.Context) (*Lease, error) {
	if err := a.join(ctx); err != nil {
		return nil, err
	}
	var token dcs.Revision
	var err error
	for try := 1; ; try++ {
		var again bool
		token, again, err = a.attempt(ctx)
		if !again || try == attempts {
			break
		}
		if a.unknown > 0 && a.session.ctx.Err() == nil && a.pause(ctx, try) != nil {
			break
		}
	}
	if err != nil {
		return nil, a.fail(err)
	}
	return a.succeed(ctx, token)
}

// join reserves the key for this acquisition in the current session, opening a session if
// necessary.
func (a *acquisition) join(ctx context.Context) error {
	return a.locker.inSession(ctx, func(s *lockerSession) error {
		if held := a.locker.blockedByWork(a.key); held != nil {
			return held
		}
		return a.claim(s)
	})
}

// pause sleeps briefly before the transaction is retried.
func (a *acquisition) pause(ctx context.Context, try int) error {
	l := a.locker
	return timectx.Sleep(ctx, l.cfg.Clock, l.jittered(l.timing.Request/4, a.key, try))
}

// claim reserves the key in session s, so that no other acquisition of the key can run
// concurrently. The caller must hold mu.
func (a *acquisition) claim(s *lockerSession) error {
	if held := s.user(a.key); held != nil {
		return held
	}
	a.session = s
	a.uncertain = s.uncertain(a.key)
	s.claims.add(a)
	return nil
}

// unclaim reverses claim. The caller must hold mu.
func (a *acquisition) unclaim() {
	a.session.claims.remove(a)
}

// attempt sends the transaction once and returns the fencing token. On error, the again result
// reports whether a retry may succeed.
func (a *acquisition) attempt(ctx context.Context) (token dcs.Revision, again bool, err error) {
	err = a.session.call(ctx, "taking "+a.key, func(ctx context.Context) (err error) {
		a.sent = true
		token, err = a.locker.cfg.Store.Commit(ctx, a.txn(a.session.id))
		return err
	})
	switch {
	case err == nil:
		return token, false, nil
	case errors.Is(err, dcs.ErrAmbiguous) || !dcs.SurelyNotDone(err):
		a.unknown++
		return 0, true, err
	case errors.Is(err, dcs.ErrConflict):
		return a.afterConflict(ctx, err)
	case errors.Is(err, dcs.ErrSessionLost):
		a.session.endIfLost(err, a.with.Then...)
		return 0, false, err
	}
	return 0, a.unknown > 0, err
}

// afterConflict reads the lock key after a conflict to determine who owns it.
func (a *acquisition) afterConflict(ctx context.Context, conflict error) (token dcs.Revision, again bool, err error) {
	kv, err := a.session.get(ctx, a.key)
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		return a.afterCompanion(ctx, conflict)
	case err != nil:
		return 0, a.unknown > 0, fmt.Errorf("read lock key after conflict: %w", err)
	case kv.Session != a.session.id:
		return 0, false, &HeldError{Key: a.key, Holder: kv}
	case a.ours(kv):
		a.unknown--
		return kv.Created, false, nil
	case a.mayBeAdopted():
		return 0, false, &HeldError{Key: a.key, Holder: kv}
	}
	if !a.leftover(kv) {
		companion, err := a.session.get(ctx, a.key+twinSuffix)
		switch {
		case err != nil && !errors.Is(err, dcs.ErrNotFound):
			return 0, a.unknown > 0, fmt.Errorf("read companion key after conflict: %w", err)
		case err != nil || companion.Session != a.session.id: // the key was not written by a Locker
			return 0, false, &HeldError{Key: a.key, Holder: kv}
		}
		// The key comes from a write that the store reported as rejected. That write may have been
		// this acquisition's, including its additional operations.
		a.unknown++
		a.uncertain = true
	}
	if err := a.session.deleteKey(ctx, kv, nil); err != nil {
		return 0, false, fmt.Errorf("delete leftover key of an earlier lease: %w", err)
	}
	return 0, true, conflict
}

// afterCompanion handles a conflict when the lock key is absent, by determining who owns the
// companion key. If a retry may succeed, it returns the original conflict error.
func (a *acquisition) afterCompanion(ctx context.Context, conflict error) (token dcs.Revision, again bool, err error) {
	kv, err := a.session.get(ctx, a.key+twinSuffix)
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		a.companion = 0
	case err != nil:
		return 0, a.unknown > 0, fmt.Errorf("read companion key after conflict: %w", err)
	case kv.Session != a.session.id:
		return 0, false, &HeldError{Key: a.key, Holder: kv}
	default: // no lease in our session uses the companion key, or claim would have failed
		a.companion = kv.Revision
	}
	return 0, true, conflict
}

// ours reports whether this acquisition wrote kv, a key in our session. That is the case if one of
// this acquisition's writes may have been applied and no other write could have created the key.
func (a *acquisition) ours(kv dcs.KV) bool {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	return a.unknown > 0 && !a.uncertain && !a.session.leaks.contains(leak{key: a.key, token: kv.Created})
}

// mayBeAdopted reports whether the key is being retained for an adoption that may be retried.
func (a *acquisition) mayBeAdopted() bool {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	return a.session.adopting(a.key, 0)
}

// leftover reports whether kv, a key in our session that this acquisition did not write, is known
// to be left over from an earlier lease or acquisition of this Locker.
func (a *acquisition) leftover(kv dcs.KV) bool {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	return a.uncertain || a.session.leaks.contains(leak{key: a.key, token: kv.Created})
}

// succeed creates the lease. If the session expired in the meantime, it releases the lock instead.
func (a *acquisition) succeed(ctx context.Context, token dcs.Revision) (*Lease, error) {
	l := a.locker
	s := a.session
	l.mu.Lock()
	a.unclaim()
	if a.unknown > 0 {
		s.addLeak(leak{key: a.key})
	}
	if s.expireIfDue() <= 0 {
		l.unlock()
		return nil, a.releaseLate(ctx, token)
	}
	defer l.unlock()
	l.logLater(func(log *slog.Logger) {
		log.Debug("lock acquired", "key", a.key, "token", uint64(token), "session", s.id)
	})
	return a.lease(ctx, token, token), nil
}

// lease creates the lease. It replaces an earlier lease on the key whose yields field is set. The
// caller must hold mu, and the session must be valid.
func (a *acquisition) lease(ctx context.Context, token, revision dcs.Revision) *Lease {
	for _, old := range a.session.leases.find(a.key) {
		old.gone = true
		a.session.drop(old)
	}
	ls := &Lease{
		locker: a.locker, session: a.session, key: a.key, value: a.value, token: token, revision: revision, companion: revision,
	}
	ls.ctx, ls.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	a.session.leases.add(ls)
	return ls
}

// releaseLate deletes a lock that was acquired too late. The session has already ended, so the key
// expires with it if the deletion fails.
func (a *acquisition) releaseLate(ctx context.Context, token dcs.Revision) error {
	cause := context.Cause(a.session.ctx)
	kv := dcs.KV{Key: a.key, Created: token, Revision: token, Session: a.session.id}
	if err := a.session.deleteKey(context.WithoutCancel(ctx), kv, nil); err != nil {
		a.locker.log.Warn("could not release a lock that was acquired too late; it will expire", "key", a.key, "error", err)
	}
	if len(a.with.Then) > 0 {
		return fmt.Errorf("%w: the session expired before the response arrived, so the lock was released: %w", dcs.ErrAmbiguous, cause)
	}
	return fmt.Errorf("the session expired before the response arrived: %w", cause)
}

// fail records any keys that the failed acquisition may have leaked, and returns the error for the
// caller.
func (a *acquisition) fail(err error) error {
	l := a.locker
	s := a.session
	l.mu.Lock()
	defer l.unlock()
	a.unclaim()
	switch {
	case a.unknown > 0:
		s.addLeak(leak{key: a.key})
	case a.sent && !errors.Is(err, dcs.ErrConflict) && !errors.Is(err, ErrHeld): // after these errors the key has been read
		s.suspect(a.key, refusalSweeps)
	}
	s.abandonIfLeaky()

	alone := len(a.with.If) == 0
	held := errors.Is(err, ErrHeld) || errors.Is(err, dcs.ErrSessionLost)
	switch {
	case a.unknown > 0 && (!held || len(a.with.Then) > 0):
		if errors.Is(err, dcs.ErrAmbiguous) {
			return err
		}
		return fmt.Errorf("%w: %v", dcs.ErrAmbiguous, err) //nolint:errorlint // ErrAmbiguous must not wrap other sentinels
	case alone && errors.Is(err, dcs.ErrConflict):
		return &HeldError{Key: a.key}
	}
	return err
}
