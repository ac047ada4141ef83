package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
)

// Lease represents a held lock. Once a lease has ended it never becomes valid again. Acquiring the
// lock again returns a new Lease with a greater token. While the old key still exists, Locker.Adopt
// can take it over instead.
//
// A lease must be released even if it has ended, once everything that it protected has stopped,
// because its key or companion key may still exist.
//
// A Lease is safe for concurrent use.
type Lease struct {
	locker  *Locker
	session *lockerSession
	key     string
	value   []byte
	token   dcs.Revision
	ctx     context.Context
	cancel  context.CancelCauseFunc

	// Guarded by locker.mu.
	revision  dcs.Revision // last known revision of the key
	companion dcs.Revision // last known revision of the companion key
	yields    bool         // the Locker's next lease on the key need not wait for this one
	ended     bool
	sent      leasing.Instant // send time of the last renewal; set when the lease ends
	gone      bool            // the key is known to no longer belong to this lease
	renewed   func()          // called after each renewal; must not block; may be nil
	// working is closed when the function that Hold runs under the lease returns. It is nil if no
	// function is running.
	working <-chan struct{}
}

// Key returns the name of the lock.
func (ls *Lease) Key() string { return ls.key }

// Token returns the fencing token, which is the revision at which the lock key was created. It is
// greater than the token of every earlier acquisition of the key. After Adopt, the token is equal
// to or greater than the previous one.
func (ls *Lease) Token() dcs.Revision { return ls.token }

// Guard returns the condition to include in transactions that only the lock holder may commit. It
// does not depend on clocks. The transaction should write only keys in the lock's directory
// (/namespace/cluster/), because some stores reject other keys.
func (ls *Lease) Guard() dcs.Guard { return dcs.Held(ls.key, ls.token) }

// Session returns the session that the lock is bound to. Use it for additional keys that should
// expire with the lock, and when rewriting the lock's value.
func (ls *Lease) Session() dcs.SessionID { return ls.session.id }

// Context returns a context that is canceled when the lease ends, no later than Until. Its cause
// wraps ErrExpired, ErrLockLost, ErrUnhealthy, ErrReleased or dcs.ErrSessionLost. It inherits the
// values, but not the cancellation, of the context that acquired the lease.
//
// Do not rely on it as a deadline for store calls: a call whose reply is lost would block for as
// long as the lease is renewed. Give each call its own timeout.
func (ls *Lease) Context() context.Context { return ls.ctx }

// Until returns the time on the Locker's clock at which the lease expires unless it is renewed.
// Each renewal extends it. Everything that the lease protects must have stopped within
// LockerConfig.Margin after that time.
func (ls *Lease) Until() time.Time {
	ls.locker.mu.Lock()
	defer ls.locker.unlock()
	return ls.lastSent().Add(ls.session.window)
}

// Check returns nil if the lease is valid according to both clocks, and the cause of Context
// otherwise. Call it immediately before each irreversible step. It performs no I/O.
func (ls *Lease) Check() error {
	ls.locker.mu.Lock()
	defer ls.locker.unlock()
	if !ls.ended {
		ls.session.expireIfDue()
	}
	return context.Cause(ls.ctx)
}

// Release ends the lease and deletes the lock key if it still belongs to this lease. Everything
// that the lease protects must have stopped. Pass a live context, not the lease's own. Release
// returns within a few request timeouts.
//
// A nil error guarantees that this lease no longer holds the key. After an error, the Locker keeps
// retrying while its session lasts, and the key is deleted when the session ends. Release may be
// called again; releasing an already released lease returns nil.
func (ls *Lease) Release(ctx context.Context) error {
	l := ls.locker
	l.mu.Lock()
	ls.end(ErrReleased)
	ls.stopped()
	gone := ls.gone || ls.session.closed
	l.unlock()
	if gone {
		return nil
	}
	if err := ls.session.release(ctx, ls); err != nil {
		return fmt.Errorf("could not release lock %s (it will expire with its session): %w", ls.key, err)
	}
	return nil
}

// discard abandons a lease that has ended and no longer protects anything. Unlike Release, it does
// not wait for the store. The session is closed once it has no other leases.
func (ls *Lease) discard() {
	l := ls.locker
	s := ls.session
	l.mu.Lock()
	defer l.unlock()
	ls.stopped()
	if !s.ended {
		ls.yields = ls.ended // the next cleanup pass deletes the lease's key
		return
	}
	s.drop(ls)
	if !l.workers.join() {
		return // Close is running and closes all sessions
	}
	if !s.claimFinish() { // claim outside the goroutine, which could race with Abandon
		l.workers.leave()
		return
	}
	go func() {
		defer l.workers.leave()
		s.finishOrWarn(context.Background())
	}()
}

// end ends the lease if it has not ended yet. The caller must hold locker.mu.
func (ls *Lease) end(cause error) {
	if ls.ended {
		return
	}
	ls.sent = ls.session.sent
	ls.ended = true
	ls.locker.stopping.add(ls)
	ls.cancel(fmt.Errorf("lock %s: %w", ls.key, cause))
	level := slog.LevelInfo
	if errors.Is(cause, ErrReleased) {
		level = slog.LevelDebug
	}
	ls.locker.logLater(func(log *slog.Logger) {
		log.Log(context.Background(), level, "lease ended", "key", ls.key, "token", uint64(ls.token), "cause", cause)
	})
}

// stopped records that everything the lease protects has stopped. It does nothing while Hold is
// running work under the lease; it is called again when that work returns. The caller must hold
// locker.mu.
func (ls *Lease) stopped() {
	if ls.working == nil {
		ls.locker.stopping.remove(ls)
	}
}

// over reports whether the lease has ended, Hold is not running work under it, and the deadline for
// stopping any other work has passed. The caller must hold locker.mu.
func (ls *Lease) over() bool {
	return ls.ended && ls.working == nil && ls.left()+ls.locker.timing.Margin <= 0
}

// holder returns the lock key as this lease wrote it.
func (ls *Lease) holder() dcs.KV {
	return dcs.KV{Key: ls.key, Value: slices.Clone(ls.value), Revision: ls.token, Created: ls.token, Session: ls.session.id}
}

// lastSent returns the send time of the renewal that determines the lease's deadline. The caller
// must hold locker.mu.
func (ls *Lease) lastSent() leasing.Instant {
	if ls.ended {
		return ls.sent
	}
	return ls.session.sent
}

// left returns the time remaining until the lease expires, which is negative after that. The caller
// must hold locker.mu.
func (ls *Lease) left() time.Duration {
	return ls.session.window - ls.locker.clocks.Since(ls.lastSent())
}
