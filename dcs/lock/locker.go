package lock

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/timectx"
)

// twinSuffix is appended to a lock's name to form the name of its companion key. See Locker.
const twinSuffix = leasing.TwinSuffix // .twin

// attempts is the maximum number of tries for a call with an unknown outcome. After that, cleanup
// is left to later renewals or to the end of the session.
const attempts = 3

// maxConcurrentAttempts limits the attempts that Acquire calls make at once. Thousands of runnable
// goroutines would otherwise delay the one that renews the session.
const maxConcurrentAttempts = 500

// LockerConfig configures a Locker. Only Store is required. Zero values select the defaults.
//
// A lease is valid until
//
//	sent + TTL·(1−MaxDrift)/(1+MaxDrift) − Margin
//
// where sent is the time just before its last renewal was sent.
type LockerConfig struct {
	// Store holds the locks. The Locker does not close it.
	Store dcs.Store

	TTL        time.Duration // default 10 s; the store may grant more
	RenewEvery time.Duration // default 3 s; scaled down if only a shorter TTL is set
	Margin     time.Duration // default 2 s; scaled down like RenewEvery
	Request    time.Duration // default 2 s, or RenewEvery if that is shorter
	MaxDrift   float64       // default 0.01

	// ReleaseTimeout limits how long Hold, TryHold and Run try to release the lock after the work
	// returns. The Locker then keeps retrying while its session lasts, and the lock eventually
	// expires. The default is a few request timeouts.
	ReleaseTimeout time.Duration

	// HealthCheck is called before every acquisition and renewal. While it returns an error,
	// nothing is acquired or renewed, and leases expire with ErrUnhealthy as the cause. It must
	// return when its context is done. If it is nil, the holder is always considered healthy.
	HealthCheck func(context.Context) error

	// Clock measures lease durations. The default is the real monotonic clock, which does not
	// advance while the host is suspended.
	Clock clock.Clock
	// Wall returns the wall-clock time, which is needed to detect that the host was suspended.
	// Either clock alone can expire a lease. The default is Clock.Now.
	Wall func() time.Time

	// Logger records the start and end of sessions and leases, and failed renewals. It must not
	// block, because it is called synchronously, even from Lease.Check. If it is nil, logs are
	// discarded.
	Logger *slog.Logger

	// OnEvent, if set, receives the lock events of Acquire, Hold, TryHold and Run, for example to
	// update metrics. It must not block.
	OnEvent func(Event)
}

// Locker holds named locks in a distributed configuration store, all within one session.
//
// # Guarantees
//
// Among all Lockers that use the same store, at most one has a valid Lease on a key at any instant
// of real time. Work that stops within Margin after its lease ends never overlaps with the next
// holder's work. This assumes that no clock drifts by more than MaxDrift, that no operator deletes
// both keys of a lock or ends its session, and that no other process adopts the lock of a live
// holder.
//
// Within one Locker, new work on a key waits until the previous work has stopped, however long that
// takes. After a lease ends, the Locker can acquire the key again
//   - for Hold, once the function has returned;
//   - for Acquire and TryAcquire, once the lease is released or LockerConfig.Margin has elapsed
//     since Until, by which time its work must have stopped.
//
// Until then, Acquire and Hold wait, and TryAcquire returns a *HeldError whose Returned channel
// signals when the function returns. Adopt does not wait, because it continues the earlier work
// under a new lease. Other Lockers, even in the same process, are unaware of that work.
//
// A transaction that must not depend on clocks can include Lease.Guard as a condition, because the
// fencing token increases with every acquisition.
//
// Each lock has a companion key, whose name ends in .twin, that is written, moved and deleted together
// with the lock key. If an operator deletes the lock key, the holder's lease ends at the next
// renewal. The companion key then blocks the next holder until the previous one has released the
// lock or must have stopped. A deleted companion key is restored. The store user needs the same
// permissions on both keys, and both appear in listings.
//
// # Cost
//
// An idle holder costs one session renewal and one guarded transaction per RenewEvery, regardless
// of the number of locks. It needs several transactions if the locks exceed the store's limit on
// conditions per transaction (128 by default in etcd).
//
// The first acquisition opens the session, which is renewed until Close even if no lock is held. If
// the session is lost, all leases end and the next acquisition opens a new one.
//
// A Locker is safe for concurrent use. It must be closed.
type Locker struct {
	cfg    LockerConfig
	timing leasing.Timing
	clocks leasing.Clocks
	log    *slog.Logger

	closing context.Context // canceled with ErrClosed by Close
	close   context.CancelCauseFunc

	// authorized is set once the store has accepted an attempt to acquire a lock. From then on, a
	// permission error, for example during a restore, is treated as a temporary outage and retried.
	authorized atomic.Bool

	nodeHealth atomic.Pointer[func() error] // see leasing.Locker.RequireHealth

	acquiring    atomic.Int64  // Acquire calls in progress
	attemptSlots chan struct{} // semaphore for their attempts

	workers taskGroup // expiry and renewal goroutines
	holds   taskGroup // Hold calls in progress

	// mu guards the fields below and the state of all sessions and leases. It is never held during
	// I/O, waits or caller-supplied code other than the clocks. Release it with unlock.
	mu          sync.Mutex
	session     *lockerSession       // the valid session, or nil
	sessions    []*lockerSession     // all sessions that have not been closed yet
	opening     chan struct{}        // closed when the pending open finishes; nil if there is none
	stopping    keyedList[*Lease]    // ended leases whose work may still be running
	pendingLogs []func(*slog.Logger) // log calls to run after mu is released
}

// NewLocker validates cfg and returns a Locker. It does not contact the store. A validation error
// wraps dcs.ErrInvalid, names the invalid fields and shows the violated constraint.
func NewLocker(cfg LockerConfig) (*Locker, error) {
	if cfg.Store == nil {
		return nil, fmt.Errorf("locker: Store is required: %w", dcs.ErrInvalid)
	}
	shortTTL := cfg.TTL > 0 && cfg.TTL < leasing.DefaultTTL
	if shortTTL && cfg.RenewEvery == 0 && cfg.Margin == 0 {
		cfg.RenewEvery = cfg.TTL * 3 / 10
		cfg.Margin = cfg.TTL / 5
	}
	timing := leasing.Timing{
		TTL: cfg.TTL, RenewEvery: cfg.RenewEvery, Margin: cfg.Margin,
		Request: cfg.Request, MaxDrift: cfg.MaxDrift,
	}.Defaults()
	if err := timing.Validate(); err != nil {
		return nil, fmt.Errorf("locker: %w: %w", err, dcs.ErrInvalid)
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Wall == nil {
		cfg.Wall = cfg.Clock.Now
	}
	if cfg.HealthCheck == nil {
		cfg.HealthCheck = func(context.Context) error { return nil }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	closing, cancel := context.WithCancelCause(context.Background())
	return &Locker{
		cfg:          cfg,
		timing:       timing,
		clocks:       leasing.Clocks{Clock: cfg.Clock, Wall: cfg.Wall},
		log:          cfg.Logger,
		closing:      closing,
		close:        cancel,
		attemptSlots: make(chan struct{}, maxConcurrentAttempts),
	}, nil
}

// TryAcquire acquires the lock if it is free. Other clients can read value to identify the holder.
// TryAcquire blocks for at most a few store calls.
//
// It returns a *HeldError if the lock is held, even by this Locker, or if work under an earlier
// lease of this Locker has not stopped (see HeldError.Returned). It can also return ErrUnhealthy,
// ErrClosed and the errors of package dcs. dcs.ErrAmbiguous means that the key may have been
// written, or may still be; the Locker deletes such a key later. After any other error, the lock
// was definitely not acquired.
func (l *Locker) TryAcquire(ctx context.Context, key string, value []byte) (*Lease, error) {
	return l.TryAcquireWith(ctx, key, value, dcs.Txn{})
}

// TryAcquireWith is like TryAcquire, but also commits the transaction given as the with argument,
// atomically with the acquisition. It succeeds only if the lock is free and all guards in with.If
// hold.
//
// In addition to the errors of TryAcquire, it returns dcs.ErrConflict if a guard in with.If failed.
// After dcs.ErrAmbiguous, the operations in with.Then may have been applied, or may still be.
func (l *Locker) TryAcquireWith(ctx context.Context, key string, value []byte, with dcs.Txn) (*Lease, error) {
	a := &acquisition{locker: l, key: key, value: slices.Clone(value), with: with}
	return l.take(ctx, "acquire "+key, a.txn(""), a.run)
}

// take checks that the Locker may acquire or adopt a lock, and then calls the run function. It
// prefixes errors with the description in the what argument, except for a *HeldError, which already
// names the lock.
func (l *Locker) take(ctx context.Context, what string, txn dcs.Txn, run func(context.Context) (*Lease, error)) (*Lease, error) {
	err := txn.Validate()
	if err == nil && l.closing.Err() != nil {
		err = ErrClosed
	}
	if err == nil {
		err = l.checkHealth(ctx)
	}
	var lease *Lease
	if err == nil {
		lease, err = run(ctx)
	}
	if held := (*HeldError)(nil); err == nil || errors.As(err, &held) {
		l.authorized.Store(true)
		return lease, err
	}
	return nil, fmt.Errorf("%s: %w", what, err)
}

// Acquire waits until it can acquire the lock. It retries while the lock is held, while this
// Locker's earlier work on the key is running, while HealthCheck fails and while the store is
// unavailable. Waiters are not served in order.
//
// It returns ErrClosed, dcs.ErrClosed, dcs.ErrInvalid, or the cause of ctx along with the error of
// the last attempt. It also returns dcs.ErrDenied if dcs/postgres reports missing privileges before
// any attempt of this Locker has reached the store's tables.
func (l *Locker) Acquire(ctx context.Context, key string, value []byte) (*Lease, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(context.Canceled)
	defer context.AfterFunc(l.closing, func() { cancel(ErrClosed) })()

	l.acquiring.Add(1)
	defer l.acquiring.Add(-1)

	var updates <-chan dcs.Update
	var watched bool  // a watch has been started
	var seenHeld bool // the last update of the watch showed the lock as held
	var reason error
	waits := waitReporter{locker: l, key: key}
	for try := 1; ; try++ {
		switch cause := context.Cause(ctx); {
		case cause != nil && reason != nil:
			return nil, fmt.Errorf("acquire %s: %w; last attempt: %v", key, cause, reason) //nolint:errorlint // only the cause is meant to be matched
		case cause != nil:
			return nil, fmt.Errorf("acquire %s: %w", key, cause)
		}
		lease, err := l.throttledTryAcquire(ctx, key, value)
		waits.report(ctx, lease, err)
		if err == nil || permanent(err) {
			return lease, err
		}
		if errors.Is(err, leasing.ErrMissingPrivileges) && !l.authorized.Load() {
			return nil, err
		}
		if context.Cause(ctx) == nil || reason == nil {
			reason = err
		}
		l.log.Debug("waiting for lock", "key", key, "reason", err)
		pause := l.jittered(l.timing.RenewEvery, key, try)
		held := (*HeldError)(nil)
		if !errors.As(err, &held) {
			_ = timectx.Sleep(ctx, l.cfg.Clock, pause)
			continue
		}
		if held.Returned != nil {
			select {
			case <-held.Returned:
			case <-ctx.Done():
			}
			continue
		}
		if updates == nil {
			// A closed store ends every watch at once, and an attempt on this Locker's own lock does
			// not reach the store to find that out. Without a pause, the loop would spin.
			if watched && timectx.Sleep(ctx, l.cfg.Clock, pause) != nil {
				continue
			}
			updates = l.cfg.Store.Watch(ctx, key)
			watched = true
		}
		// The timer is only a fallback for a watch that misses the release. With many waiters, skip
		// some retries while the watch shows the lock as held, so that their total rate is bounded.
		for skipped := int64(0); ; skipped++ {
			updates = l.awaitFree(ctx, key, updates, pause, &seenHeld)
			stillHeld := updates != nil && seenHeld
			if !stillHeld || ctx.Err() != nil {
				break
			}
			if maxSkipped := l.acquiring.Load() / maxConcurrentAttempts; skipped >= maxSkipped {
				break
			}
		}
	}
}

// throttledTryAcquire calls TryAcquire when fewer than maxConcurrentAttempts are in progress.
func (l *Locker) throttledTryAcquire(ctx context.Context, key string, value []byte) (*Lease, error) {
	select {
	case l.attemptSlots <- struct{}{}:
		defer func() { <-l.attemptSlots }()
	case <-ctx.Done(): // TryAcquire reports the error without sending anything
	}
	return l.TryAcquire(ctx, key, value)
}

// permanent reports whether retrying after err is pointless.
func permanent(err error) bool {
	return errors.Is(err, ErrClosed) || errors.Is(err, dcs.ErrClosed) || errors.Is(err, dcs.ErrInvalid)
}

// awaitFree waits until the watch reports that the key is absent, pause elapses or ctx is done. It
// returns the watch, or nil if the watch was closed. The order of simultaneous events does not
// matter: the caller always checks ctx and then the lock, and an update that was already delivered
// is always consumed.
//
// It sets seenHeld to whether the last update showed the key.
func (l *Locker) awaitFree(ctx context.Context, key string, updates <-chan dcs.Update, pause time.Duration, seenHeld *bool) <-chan dcs.Update {
	showsKey := func(u dcs.Update) bool {
		return u.Err == nil && slices.ContainsFunc(u.KVs, func(kv dcs.KV) bool { return kv.Key == key })
	}
	timer := l.cfg.Clock.Timer(pause)
	defer timer.Stop()
	for {
		select {
		case u, open := <-updates:
			if !open {
				return nil
			}
			*seenHeld = showsKey(u)
			if u.Err == nil && !*seenHeld {
				return updates
			}
		case <-timer.C:
			select {
			case u, open := <-updates:
				if !open {
					return nil
				}
				*seenHeld = showsKey(u)
			default:
			}
			return updates
		case <-ctx.Done():
			return updates
		}
	}
}

// Hold acquires the lock, runs work, and releases the lock after work returns. The context passed
// to work is canceled when the lease ends, ctx is done or the Locker is closed. The lease is still
// renewed while work shuts down after ctx is done.
//
// Hold returns the error from work, joined with the lease's cause if the lease ended first. If the
// lease has ended and work is still running Margin after Lease.Until, Hold returns ErrOverrun
// without releasing the lock, and the work's goroutine keeps running. Another process may then
// acquire the lock. This Locker does not, and the next Hold for the key waits, until the work
// returns.
//
// Work is not started if the lease has already ended.
//
// Work runs on its own goroutine, so a panic in it terminates the process and cannot be recovered
// by the caller.
func (l *Locker) Hold(ctx context.Context, key string, value []byte, work func(context.Context, *Lease) error) error {
	return l.hold(ctx, key, value, work, l.Acquire, l.cfg.ReleaseTimeout)
}

// errGoexit is the result of work that exited its goroutine without returning.
var errGoexit = errors.New("the work called runtime.Goexit instead of returning")

// hold implements Hold with the given acquire function. The release argument is the timeout for
// releasing the lock; zero means a few request timeouts.
func (l *Locker) hold(
	ctx context.Context, key string, value []byte, work func(context.Context, *Lease) error,
	acquire func(context.Context, string, []byte) (*Lease, error), release time.Duration,
) error {
	if !l.holds.join() {
		return fmt.Errorf("hold %s: %w", key, ErrClosed)
	}
	defer l.holds.leave()
	lease, err := acquire(ctx, key, value)
	if err != nil {
		return err
	}
	workCtx, cancel := context.WithCancelCause(lease.Context())
	defer cancel(ErrReleased)
	defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()
	defer context.AfterFunc(l.closing, func() { cancel(ErrClosed) })()

	workErr := errGoexit
	done, err := l.startWork(lease, func() { workErr = work(workCtx, lease) })
	if err != nil {
		return errors.Join(fmt.Errorf("hold %s: the work was not started: %w", key, err), l.releaseAfterWork(ctx, lease, err, release))
	}
	if !l.awaitWork(lease, done) {
		l.log.Error("work outlived its lease; this process will not reacquire the lock until the work returns",
			"key", key, "token", uint64(lease.token), "until", lease.Until(), "margin", l.timing.Margin)
		l.discardAfter(done, lease)
		return fmt.Errorf("hold %s: lock not released because the work was still running %s after the lease ended at %s: %w: %w",
			key, l.timing.Margin, lease.Until(), ErrOverrun, context.Cause(lease.Context()))
	}
	return errors.Join(workErr, l.releaseAfterWork(ctx, lease, workErr, release))
}

// startWork runs work on a new goroutine, during which the lease is not released. It fails if the
// Locker has shut down, or if the lease has ended, because the Locker may then have granted the key
// to other work.
func (l *Locker) startWork(lease *Lease, work func()) (<-chan struct{}, error) {
	if !l.workers.join() {
		return nil, ErrClosed
	}
	done := make(chan struct{})
	l.mu.Lock()
	defer l.unlock()
	if !lease.ended {
		lease.session.expireIfDue()
	}
	if lease.ended {
		l.workers.leave()
		return nil, context.Cause(lease.ctx)
	}
	lease.working = done
	go func() {
		defer l.workers.leave()
		defer close(done)
		defer func() {
			l.mu.Lock()
			defer l.unlock()
			lease.working = nil
			lease.stopped()
		}()
		work()
	}()
	return done, nil
}

// discardAfter discards the lease when its work finally returns. It is used for work that outlived
// its lease, which Hold no longer waits for.
func (l *Locker) discardAfter(done <-chan struct{}, lease *Lease) {
	if !l.workers.join() {
		return
	}
	go func() {
		defer l.workers.leave()
		<-done
		lease.discard()
	}()
}

// blockedByWork returns an error if this Locker's earlier work on key may still be running. The
// caller must hold mu.
func (l *Locker) blockedByWork(key string) *HeldError {
	for _, ls := range l.stopping.find(key) {
		if !ls.over() && (ls.working != nil || !ls.yields) {
			return &HeldError{Key: key, Holder: ls.holder(), Returned: ls.working}
		}
	}
	return nil
}

// minStopTime is the minimum time that work gets to return after the end of its lease is noticed.
const minStopTime = 10 * time.Millisecond

// awaitWork waits until the done channel is closed. It returns false if the lease ends and the
// margin elapses first.
func (l *Locker) awaitWork(lease *Lease, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-lease.Context().Done():
	}
	l.mu.Lock()
	left := lease.left() + l.timing.Margin
	l.unlock()
	// A process that resumes from a pause finds that the margin has already elapsed. Give its work
	// a brief chance to return.
	timer := l.cfg.Clock.Timer(max(left, minStopTime))
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
	}
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// releaseAfterWork releases the lease after its work has returned, even if ctx is done. It returns
// the errors that workErr does not already include.
func (l *Locker) releaseAfterWork(ctx context.Context, lease *Lease, workErr error, release time.Duration) error {
	lost := context.Cause(lease.Context())
	if errors.Is(lost, ErrReleased) || lost != nil && errors.Is(workErr, lost) {
		lost = nil
	}
	if lost != nil {
		lost = fmt.Errorf("hold %s: %w", lease.key, lost)
	}
	l.emit(Event{Kind: eventEnded, Key: lease.key, Lease: lease, Err: lost})
	ctx = context.WithoutCancel(ctx)
	if release > 0 {
		var cancel context.CancelFunc
		ctx, cancel = timectx.With(ctx, l.cfg.Clock, release, "releasing "+lease.key)
		defer cancel()
	}
	return errors.Join(lost, lease.Release(ctx))
}

// Session returns the current session, opening one if necessary. Use it for keys that are not locks
// but should expire with the session. The session can be lost at any time, after which writes in it
// fail with dcs.ErrSessionLost.
func (l *Locker) Session(ctx context.Context) (dcs.SessionID, error) {
	var id dcs.SessionID
	err := l.inSession(ctx, func(s *lockerSession) error {
		id = s.id
		return nil
	})
	if err != nil {
		return "", fmt.Errorf("get session: %w", err)
	}
	return id, nil
}

// Holder reads the lock key, whose value identifies the holder. If an operator has deleted that
// key, it returns the companion key. dcs.ErrNotFound means that the lock is free; after any other
// error the state is unknown.
func (l *Locker) Holder(ctx context.Context, key string) (dcs.KV, error) {
	ctx, cancel := timectx.With(ctx, l.cfg.Clock, l.timing.Request, "reading the holder of "+key)
	defer cancel()
	kv, err := l.cfg.Store.Get(ctx, key)
	if errors.Is(err, dcs.ErrNotFound) {
		kv, err = l.cfg.Store.Get(ctx, key+twinSuffix)
	}
	if err != nil {
		return dcs.KV{}, fmt.Errorf("read holder of lock %s: %w", key, err)
	}
	return kv, nil
}

// Close cancels all work under Hold and waits for it to return and release its locks. It then ends
// all other leases with ErrReleased, releases them by closing the session, and waits for the
// Locker's goroutines. The caller must already have stopped the work under those leases.
//
// Close returns early if ctx is done, and unreleased locks then expire. Locks whose work is still
// running under Hold are not released, and the error wraps ErrOverrun. Close must not be called
// from that work.
func (l *Locker) Close(ctx context.Context) error {
	l.close(ErrClosed)
	var errs []error
	if err := l.holds.closeAndWait(ctx); err != nil {
		errs = append(errs, fmt.Errorf("close locker: waiting for work to return: %w", err))
	}
	idle, busy := l.endSessions()
	for _, key := range busy {
		errs = append(errs, fmt.Errorf("close locker: lock %s was not released: %w", key, ErrOverrun))
	}
	for _, s := range idle {
		if err := s.finish(ctx); err != nil {
			errs = append(errs, fmt.Errorf("close locker: unreleased locks will expire: %w", err))
		}
	}
	if err := l.workers.closeAndWait(ctx); err != nil {
		errs = append(errs, fmt.Errorf("close locker: a goroutine is still running: %w", err))
	}
	return errors.Join(errs...)
}

// Abandon shuts down the Locker like Close, but releases nothing. Its locks remain until their
// sessions expire, and can be adopted by token until then.
func (l *Locker) Abandon(ctx context.Context) error {
	l.close(ErrClosed)
	var errs []error
	if err := l.holds.closeAndWait(ctx); err != nil {
		errs = append(errs, fmt.Errorf("abandon locks: waiting for work to return: %w", err))
	}
	l.mu.Lock()
	for _, s := range l.sessions {
		s.finishing = true // let the session expire
		s.end(ErrReleased)
	}
	l.unlock()
	if err := l.workers.closeAndWait(ctx); err != nil {
		errs = append(errs, fmt.Errorf("abandon locks: a goroutine is still running: %w", err))
	}
	return errors.Join(errs...)
}

// endSessions ends all sessions and drops all leases that have no running work. It returns the
// sessions that the caller must close, and the keys of the locks whose work is still running.
func (l *Locker) endSessions() (idle []*lockerSession, busy []string) {
	l.mu.Lock()
	defer l.unlock()
	for _, s := range slices.Clone(l.sessions) {
		s.end(ErrReleased)
		s.leases = slices.DeleteFunc(s.leases, func(ls *Lease) bool { return ls.working == nil })
		for _, ls := range s.leases {
			busy = append(busy, ls.key)
		}
		s.leaks = nil // leaked keys are deleted with the session
		if s.claimFinish() {
			idle = append(idle, s)
		}
	}
	return idle, busy
}

// checkHealth calls HealthCheck with the request timeout.
func (l *Locker) checkHealth(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, l.cfg.Clock, l.timing.Request, "running the health check")
	defer cancel()
	if err := l.cfg.HealthCheck(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrUnhealthy, err)
	}
	if check := l.nodeHealth.Load(); check != nil {
		if err := (*check)(); err != nil {
			return fmt.Errorf("%w: %w", ErrUnhealthy, err)
		}
	}
	return nil
}

// jittered returns a duration between d/2 and d, derived from the session, key and attempt number.
// It differs between Lockers but is reproducible across runs.
func (l *Locker) jittered(d time.Duration, key string, try int) time.Duration {
	h := fnv.New32a()
	l.mu.Lock()
	if l.session != nil {
		_, _ = h.Write([]byte(l.session.id))
	}
	l.unlock()
	_, _ = h.Write([]byte(key + "#" + strconv.Itoa(try)))
	return d/2 + time.Duration(float64(d/2)*float64(h.Sum32()%1024)/1024)
}

// taskGroup is like sync.WaitGroup, but the wait can be canceled with a context. The zero value is
// ready to use.
type taskGroup struct {
	mu     sync.Mutex
	size   int
	closed bool
	gone   chan struct{} // closed once the group is closed and empty
}

// join adds a task. It returns false if the group is closed.
func (c *taskGroup) join() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.size++
	return true
}

func (c *taskGroup) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.size--
	if c.size == 0 && c.closed {
		close(c.gone)
	}
}

// closeAndWait rejects new tasks and waits for the existing ones. It returns the cause of ctx if
// that is done first.
func (c *taskGroup) closeAndWait(ctx context.Context) error {
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		c.gone = make(chan struct{})
		if c.size == 0 {
			close(c.gone)
		}
	}
	gone := c.gone
	c.mu.Unlock()
	select {
	case <-gone:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-gone:
		return nil
	default:
		return context.Cause(ctx)
	}
}
