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
	"github.com/pghad/pghad/internal/timectx"
)

// maxGuards is the maximum number of guards in a transaction that verifies leases. It matches
// etcd's default limit. If the store rejects a transaction as too large, the session halves its
// limit. A leasing.GuardLimiter can raise it.
const maxGuards = 128

// maxVerifyEach is the largest group of leases that is read key by key after a conflict.
const maxVerifyEach = 8

// errAbandoned ends a session that holds no locks but has a write with an unknown outcome. Closing
// the session prevents that write from being applied.
var errAbandoned = errors.New("session abandoned so that no delayed write can be applied in it")

// lockerSession is a Locker's session and its leases. It runs two goroutines: expireLoop does no
// I/O and ends the session at its deadline, and keepAlive can only extend that deadline.
type lockerSession struct {
	locker     *Locker
	remote     dcs.Session
	id         dcs.SessionID
	window     time.Duration   // validity of a renewal, measured from just before it was sent
	ctx        context.Context // canceled when the session ends
	cancel     context.CancelCauseFunc
	guardLimit int    // guards per verification transaction; used only by keepAlive
	sweepFrom  string // the key at which the next sweep resumes; used only by keepAlive

	// Guarded by locker.mu.
	sent      leasing.Instant         // time just before the last successful renewal was sent
	renewErr  error                   // error of the last renewal attempt, or nil
	ended     bool                    // permanent: none of its leases is valid
	finishing bool                    // closing it in the store has been started or attempted
	closed    bool                    // closed in the store, so none of its keys exists
	leases    keyedList[*Lease]       // unreleased leases; all have ended if the session has
	claims    keyedList[*acquisition] // acquisitions in progress
	leaks     keyedList[leak]
}

// leak is a key that may exist in this session without a lease.
type leak struct {
	key string
	// token is the creation revision of the key to delete. Zero means that a write with an unknown
	// outcome may create the key at any time while the session is alive.
	token dcs.Revision
	// adopted is the token of a lock that an adoption with an unknown outcome may have moved, or
	// may still move, to this session. To allow a retry of the adoption, the next cleanup pass (see
	// sweep) skips the key, and the session is not closed in the store when it ends locally.
	adopted dcs.Revision
	skipped bool // one cleanup pass has already skipped the key
	// refused is the number of remaining cleanup passes that check whether the key exists although
	// its write was rejected. The rejection is reported to the caller but verified later, because a
	// gateway may have generated it after the write was applied.
	refused int
}

// refusalSweeps is the number of cleanup passes that check whether a key exists although its write
// was rejected.
const refusalSweeps = 3

// logLater defers a log call until mu is released. The caller must hold mu.
func (l *Locker) logLater(line func(*slog.Logger)) { l.pendingLogs = append(l.pendingLogs, line) }

// unlock releases mu and then runs the deferred log calls.
func (l *Locker) unlock() {
	pendingLogs := l.pendingLogs
	l.pendingLogs = nil
	l.mu.Unlock()
	for _, line := range pendingLogs {
		line(l.log)
	}
}

// inSession calls the given function with the current session, opening a session if necessary. It
// holds mu while the function runs.
func (l *Locker) inSession(ctx context.Context, use func(*lockerSession) error) error {
	for {
		if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("request not sent: %w: %w", dcs.ErrUnavailable, cause)
		}
		l.mu.Lock()
		switch {
		case l.closing.Err() != nil:
			l.unlock()
			return ErrClosed
		case l.session != nil && l.session.expireIfDue() > 0:
			err := use(l.session)
			l.unlock()
			return err
		case l.opening != nil:
			opened := l.opening
			l.unlock()
			select {
			case <-opened:
			case <-ctx.Done():
			}
		default:
			l.opening = make(chan struct{})
			l.unlock()
			if err := l.open(ctx); err != nil {
				return err
			}
		}
	}
}

// open opens a session. The caller must have set l.opening.
func (l *Locker) open(ctx context.Context) error {
	sent := l.clocks.Now()
	remote, err := l.newSession(ctx)
	if err == nil {
		err = l.timing.ValidateLease(remote.TTL())
		if err != nil {
			err = fmt.Errorf("unusable TTL granted by the store: %w: %w", err, dcs.ErrInvalid)
		}
	}
	l.mu.Lock()
	if err == nil {
		err = l.install(remote, sent)
	}
	close(l.opening)
	l.opening = nil
	l.unlock()
	if err != nil && remote != nil {
		_ = l.retry(context.WithoutCancel(ctx), "closing session "+string(remote.ID()), remote.Close)
	}
	if err != nil {
		return fmt.Errorf("open session: %w", err)
	}
	return nil
}

func (l *Locker) newSession(ctx context.Context) (dcs.Session, error) {
	ctx, cancel := timectx.With(ctx, l.cfg.Clock, l.timing.Request, "opening a session")
	defer cancel()
	remote, err := l.cfg.Store.NewSession(ctx, l.timing.TTL)
	if errors.Is(err, dcs.ErrAmbiguous) {
		// If the store did create the session, that session has no keys and will expire.
		return nil, fmt.Errorf("%w: %v", dcs.ErrUnavailable, err) //nolint:errorlint // the outcome is not ambiguous for the caller
	}
	if err != nil {
		return nil, err
	}
	return remote, nil
}

// install makes the given store session the Locker's current session and starts its goroutines. The
// caller must hold mu.
func (l *Locker) install(remote dcs.Session, sent leasing.Instant) error {
	// Close may have ended the other sessions without having closed l.workers yet.
	if l.closing.Err() != nil || !l.workers.join() {
		return ErrClosed
	}
	if !l.workers.join() {
		l.workers.leave()
		return ErrClosed
	}
	s := &lockerSession{
		locker:     l,
		remote:     remote,
		id:         remote.ID(),
		window:     l.timing.Window(remote.TTL()),
		guardLimit: maxGuards,
		sent:       sent,
	}
	if limiter, ok := remote.(leasing.GuardLimiter); ok {
		s.guardLimit = limiter.MaxGuards()
	}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	l.session = s
	l.sessions = append(l.sessions, s)
	l.logLater(func(log *slog.Logger) { log.Info("session opened", "session", s.id, "ttl", remote.TTL()) })
	go s.expireLoop()
	go s.keepAlive(sent)
	return nil
}

// expireLoop ends the session at its deadline. It also wakes periodically before then, to detect an
// expiry that shows only on the wall clock, as happens after the host was suspended.
func (s *lockerSession) expireLoop() {
	l := s.locker
	defer l.workers.leave()
	interval := max(l.timing.Margin/2, l.timing.RenewEvery/8, 1)
	for {
		l.mu.Lock()
		left := s.expireIfDue()
		l.unlock()
		if left <= 0 || timectx.Sleep(s.ctx, l.cfg.Clock, min(left, interval)) != nil {
			return
		}
	}
}

// keepAlive renews the session until it ends, and then closes it. If a lease is still unreleased,
// its work may still be running, so the session is left for Release to close.
func (s *lockerSession) keepAlive(opened leasing.Instant) {
	l := s.locker
	defer l.workers.leave()
	pause := l.untilNext(opened)
	for try := 1; timectx.Sleep(s.ctx, l.cfg.Clock, pause) == nil; try++ {
		begun := l.clocks.Now()
		sent, err := s.renew()
		l.mu.Lock()
		s.renewErr = err
		ended := s.ended
		l.unlock()
		if ended {
			break
		}
		if err == nil {
			s.sweep(sent)
			pause = l.untilNext(sent)
			continue
		}
		// Subtract the time that the attempt took. After a timeout the retry must start at once, or
		// two attempts would not fit into every lease.
		pause = max(l.jittered(l.timing.RenewEvery/3, "", try)-l.clocks.Since(begun), 0)
		l.log.Warn("could not renew lease", "session", s.id, "error", err)
	}
	s.finishIfIdle(context.Background())
}

// finishIfIdle closes an ended session unless it has unreleased leases.
func (s *lockerSession) finishIfIdle(ctx context.Context) {
	s.locker.mu.Lock()
	finish := s.claimFinish()
	s.locker.unlock()
	if finish {
		s.finishOrWarn(ctx)
	}
}

// finishOrWarn closes the session and logs a failure. The caller must have called claimFinish.
func (s *lockerSession) finishOrWarn(ctx context.Context) {
	if err := s.finish(ctx); err != nil {
		s.locker.log.Warn("could not close session; it will expire", "session", s.id, "error", err)
	}
}

// untilNext returns the delay before the next renewal, given when the previous one was sent.
func (l *Locker) untilNext(sent leasing.Instant) time.Duration {
	return max(l.timing.RenewEvery-l.clocks.Since(sent), l.timing.RenewEvery/4)
}

// renew makes one attempt to extend the session's deadline. The deadline is extended only if the
// store renewed the session and all valid leases were verified.
func (s *lockerSession) renew() (sent leasing.Instant, err error) {
	l := s.locker
	l.mu.Lock()
	left := s.expireIfDue()
	l.unlock()
	if left <= 0 {
		return leasing.Instant{}, context.Cause(s.ctx)
	}
	if err := l.checkHealth(s.ctx); err != nil {
		return leasing.Instant{}, err
	}
	sent = l.clocks.Now()
	if err := s.renewAndVerify(); err != nil {
		s.endIfLost(err)
		return sent, err
	}
	l.mu.Lock()
	defer l.unlock()
	if s.expireIfDue() > 0 && sent.After(s.sent) {
		s.sent = sent
		for _, ls := range s.leases {
			if ls.renewed != nil {
				ls.renewed()
			}
		}
	}
	return sent, nil
}

// renewAndVerify renews the session and verifies that the keys of all valid leases are intact. It
// ends the leases whose keys are not. Unless the keys were written to, this takes one renewal and
// one transaction.
func (s *lockerSession) renewAndVerify() error {
	what := "renewing session " + string(s.id)
	prover, proves := s.remote.(dcs.Prover)
	if !proves {
		if err := s.call(s.ctx, what, s.remote.Renew); err != nil {
			return err
		}
		held, guards := s.validLeases()
		return s.afterCheck(s.check(guards, len(held)), held)
	}
	for held, guards := s.validLeases(); ; {
		some := guards[:min(s.guardLimit, len(guards))]
		err := s.call(s.ctx, what, func(ctx context.Context) error { return prover.RenewIf(ctx, some) })
		if errors.Is(err, dcs.ErrInvalid) && len(some) > 1 {
			s.guardLimit = len(some) / 2
			continue
		}
		if err == nil {
			err = s.check(guards[len(some):], len(held)-len(some))
		}
		return s.afterCheck(err, held)
	}
}

// validLeases returns the valid leases and the guards that verify that their keys are unmodified.
// Guarding by token would not be enough: on stores that preserve the token of a moved key, such a
// guard also holds for a key that now expires with another session.
//
// The guards for the companion keys follow those for the lock keys. They are not needed for
// verification. They detect a manually deleted companion key while the lock key still exists, so
// that it can be restored.
func (s *lockerSession) validLeases() (held []*Lease, guards []dcs.Guard) {
	s.locker.mu.Lock()
	defer s.locker.unlock()
	return guardsFor(s.leases)
}

// guardsFor is like validLeases, but considers only the given leases. The caller must hold mu.
func guardsFor(leases []*Lease) (held []*Lease, guards []dcs.Guard) {
	var companions []dcs.Guard
	for _, ls := range leases {
		if !ls.ended {
			held = append(held, ls)
			guards = append(guards, dcs.Guard{Key: ls.key, Revision: ls.revision})
			companions = append(companions, dcs.Guard{Key: ls.key + twinSuffix, Revision: ls.companion})
		}
	}
	return held, append(guards, companions...)
}

// check verifies a prefix of the guards, whose length is given by the needed argument, and returns
// dcs.ErrConflict if a guard fails. It uses as few transactions as the store allows, and includes
// further guards if there is room.
func (s *lockerSession) check(guards []dcs.Guard, needed int) error {
	for needed > 0 {
		some := guards[:min(s.guardLimit, len(guards))]
		err := s.call(s.ctx, "verifying the locks of session "+string(s.id), func(ctx context.Context) error {
			_, err := s.locker.cfg.Store.Commit(ctx, dcs.Txn{If: some})
			return err
		})
		switch {
		case errors.Is(err, dcs.ErrInvalid) && len(some) > 1:
			s.guardLimit = len(some) / 2
		case err != nil:
			return err
		default:
			guards = guards[len(some):]
			needed -= len(some)
		}
	}
	return nil
}

// afterCheck handles the result of verifying the leases. A conflict does not identify the changed
// key, so it is located by bisection. Reading thousands of keys one by one would outlast the leases,
// and a single concurrent release is enough to cause a conflict.
func (s *lockerSession) afterCheck(err error, held []*Lease) error {
	if !errors.Is(err, dcs.ErrConflict) {
		return err
	}
	if len(held) <= maxVerifyEach {
		return s.verifyEach(held)
	}
	for half := range slices.Chunk(held, (len(held)+1)/2) {
		s.locker.mu.Lock()
		valid, guards := guardsFor(half)
		s.locker.unlock()
		if err := s.afterCheck(s.check(guards, len(guards)), valid); err != nil {
			return err
		}
	}
	return nil
}

// verifyEach reads the key of each lease, and ends the lease if the key was deleted, recreated or
// bound to another session. A key that is not bound to any session still belongs to its lease.
//
// A lease that ends this way is retained. Its companion key blocks the lock until the lease is
// released or its work must have stopped.
func (s *lockerSession) verifyEach(held []*Lease) error {
	l := s.locker
	for _, ls := range held {
		kv, err := s.get(s.ctx, ls.key)
		if err != nil && !errors.Is(err, dcs.ErrNotFound) {
			return err
		}
		companion := dcs.Revision(0)
		intact := err == nil && kv.Created == ls.token && !inOtherSession(kv, s.id)
		if intact {
			if companion, err = s.restoreCompanion(kv); err != nil {
				return err
			}
		}
		l.mu.Lock()
		if intact {
			ls.revision = kv.Revision
			ls.companion = companion
		} else {
			ls.end(ErrLockLost)
		}
		l.unlock()
	}
	return nil
}

// restoreCompanion returns the revision of a lock's companion key, after rewriting the key if it is
// no longer bound to this session.
func (s *lockerSession) restoreCompanion(kv dcs.KV) (dcs.Revision, error) {
	companion, err := s.get(s.ctx, kv.Key+twinSuffix)
	if err == nil && companion.Session == s.id {
		return companion.Revision, nil
	}
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return 0, err
	}
	var written dcs.Revision
	err = s.call(s.ctx, "writing the companion key of "+kv.Key, func(ctx context.Context) error {
		written, err = s.locker.cfg.Store.Commit(ctx, dcs.Txn{
			If:   []dcs.Guard{{Key: kv.Key, Created: kv.Created, Revision: kv.Revision}},
			Then: []dcs.Op{{Key: kv.Key + twinSuffix, Value: kv.Value, Session: s.id}},
		})
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("could not restore the deleted companion key of %s: %w", kv.Key, err)
	}
	s.locker.log.Warn("restored the deleted companion key of a lock", "key", kv.Key)
	return written, nil
}

// inOtherSession reports whether kv is bound to a session other than id.
func inOtherSession(kv dcs.KV, id dcs.SessionID) bool { return kv.Session != "" && kv.Session != id }

// sweep is the cleanup pass that deletes keys that exist in this session without a lease. Failures
// are retried after the next renewal. The renewed argument is the send time of the last renewal.
// The pass stops in time for the next renewal, and the next pass resumes where this one stopped.
func (s *lockerSession) sweep(renewed leasing.Instant) {
	l := s.locker
	l.mu.Lock()
	l.stopping = slices.DeleteFunc(l.stopping, (*Lease).over)
	resume, _ := s.leaks.bounds(s.sweepFrom)
	leaks := slices.Concat(s.leaks[resume:], s.leaks[:resume])
	over := s.over()
	l.unlock()
	outOfTime := func() bool { return l.clocks.Since(renewed) > l.timing.RenewEvery*3/4 }
	for i, ls := range over {
		if i > 0 && outOfTime() {
			break
		}
		if err := s.release(s.ctx, ls); err != nil {
			l.log.Debug("could not release lost lock", "key", ls.key, "error", err)
		}
	}
	s.sweepFrom = ""
	for _, o := range leaks {
		if o.key != leaks[0].key && outOfTime() {
			s.sweepFrom = o.key
			break
		}
		if o.adopted != 0 {
			s.skip(o)
			continue
		}
		gone, err := s.remove(o)
		if err != nil {
			l.log.Debug("could not delete leaked lock key", "key", o.key, "error", err)
		}
		if gone && (o.token != 0 || o.refused > 0) {
			l.mu.Lock()
			s.forgetLeak(o)
			if o.refused > 1 {
				s.suspect(o.key, o.refused-1)
			}
			l.unlock()
		}
	}
	l.mu.Lock()
	defer l.unlock()
	s.abandonIfLeaky()
}

// over returns the lost, unreleased leases whose deadline for stopping their work has passed. The
// caller must hold mu.
func (s *lockerSession) over() (over []*Lease) {
	for _, ls := range s.leases {
		if ls.over() {
			over = append(over, ls)
		}
	}
	return over
}

// skip exempts a key from one cleanup pass because its adoption may be retried. After that pass,
// the key is treated as an ordinary leaked key, unless it is in use.
func (s *lockerSession) skip(o leak) {
	s.locker.mu.Lock()
	defer s.locker.unlock()
	switch {
	case s.user(o.key) != nil || !s.leaks.contains(o):
		return
	case o.skipped:
		s.forgetLeak(o)
		s.addLeak(leak{key: o.key})
	default:
		s.forgetLeak(o)
		s.addLeak(leak{key: o.key, adopted: o.adopted, skipped: true})
	}
}

// remove deletes a leaked key at its current revision. It reports whether the key is now known to
// be absent.
func (s *lockerSession) remove(o leak) (gone bool, err error) {
	s.locker.mu.Lock()
	inUse := s.user(o.key) != nil
	s.locker.unlock()
	if o.token == 0 && inUse {
		return false, nil
	}
	kv, err := s.get(s.ctx, o.key)
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		return s.removeCompanion(o.key)
	case err != nil:
		return false, err
	case o.token == 0 && kv.Session != s.id, o.token != 0 && (kv.Created != o.token || inOtherSession(kv, s.id)):
		return s.removeCompanion(o.key)
	case o.token == 0 && s.wanted(o.key):
		return false, nil
	}
	l := s.locker
	ctx, cancel := timectx.With(s.ctx, l.cfg.Clock, l.timing.Request, "deleting "+o.key)
	defer cancel()
	if err := l.deleteAt(ctx, kv, leasing.Deletions(kv.Key)...); err != nil {
		return false, err
	}
	return true, nil
}

// removeCompanion deletes the companion key of a leaked key that no longer exists, and reports
// whether both are now absent.
func (s *lockerSession) removeCompanion(key string) (gone bool, err error) {
	err = s.call(s.ctx, "deleting the companion key of "+key, func(ctx context.Context) error { return s.deleteCompanion(ctx, key, nil) })
	return err == nil, err
}

// wantedBy reports whether an acquisition, or a lease other than ls, uses the key.
func (s *lockerSession) wantedBy(key string, ls *Lease) bool {
	s.locker.mu.Lock()
	defer s.locker.unlock()
	hasOtherLease := slices.ContainsFunc(s.leases.find(key), func(other *Lease) bool { return other != ls })
	return hasOtherLease || len(s.claims.find(key)) > 0
}

// wanted reports whether the key is held, is being acquired or may be adopted again. If so, the
// stored key may not be a leak.
func (s *lockerSession) wanted(key string) bool {
	s.locker.mu.Lock()
	defer s.locker.unlock()
	return s.user(key) != nil || s.adopting(key, 0)
}

// user returns a HeldError for the lease or acquisition that uses the key in this session, or nil
// if there is none. The caller must hold mu.
func (s *lockerSession) user(key string) *HeldError {
	for _, ls := range s.leases.find(key) {
		if !ls.yields {
			return &HeldError{Key: key, Holder: ls.holder()}
		}
	}
	if len(s.claims.find(key)) > 0 {
		return &HeldError{Key: key}
	}
	return nil
}

// uncertain reports whether a write with an unknown outcome may have bound the key to this session,
// or may still do so. The caller must hold mu.
func (s *lockerSession) uncertain(key string) bool {
	return slices.ContainsFunc(s.leaks.find(key), func(o leak) bool { return o.token == 0 })
}

// addLeak records a leak. The caller must hold mu.
func (s *lockerSession) addLeak(o leak) {
	if !s.leaks.contains(o) {
		s.leaks.add(o)
	}
}

// suspect makes the given number of cleanup passes check whether the key exists although its write
// was rejected. The caller must hold mu.
func (s *lockerSession) suspect(key string, sweeps int) {
	for _, o := range s.leaks.find(key) {
		if o.refused > 0 {
			s.leaks.remove(o)
		}
	}
	s.addLeak(leak{key: key, refused: sweeps})
}

// forgetLeak reverses addLeak. The caller must hold mu.
func (s *lockerSession) forgetLeak(o leak) {
	s.leaks.remove(o)
}

// adopting reports whether this session has an adoption of key and token with an unknown outcome. A
// zero argument matches any value. The caller must hold mu.
func (s *lockerSession) adopting(key string, token dcs.Revision) bool {
	return slices.ContainsFunc(s.leaks, func(o leak) bool { return o.adoption(key, token) })
}

// forgetAdoptions drops the records of the matching adoptions. Unless the caller records an
// adoption again, the outcome of each must be known, and none of their writes may still be in
// flight. The caller must hold mu.
func (s *lockerSession) forgetAdoptions(key string, token dcs.Revision) {
	s.leaks = slices.DeleteFunc(s.leaks, func(o leak) bool { return o.adoption(key, token) })
}

// adoption reports whether the leak comes from an adoption of key and token. A zero argument
// matches any value.
func (o leak) adoption(key string, token dcs.Revision) bool {
	keyMatches := key == "" || o.key == key
	tokenMatches := token == 0 || o.adopted == token
	return o.adopted != 0 && keyMatches && tokenMatches
}

// abandonIfLeaky ends the session if it may have leaked keys but has no leases, no acquisitions and
// no adoptions that may be retried. Rejected writes do not count as leaks here. The caller must
// hold mu.
func (s *lockerSession) abandonIfLeaky() {
	if len(s.leases) > 0 || len(s.claims) > 0 {
		return
	}
	if slices.ContainsFunc(s.leaks, func(o leak) bool { return o.refused == 0 }) && !s.adopting("", 0) {
		s.end(errAbandoned)
	}
}

// release deletes the key of a lease that has ended.
func (s *lockerSession) release(ctx context.Context, ls *Lease) error {
	l := s.locker
	l.mu.Lock()
	kv := dcs.KV{Key: ls.key, Created: ls.token, Revision: ls.revision, Session: s.id}
	l.unlock()
	err := s.deleteKey(ctx, kv, ls)
	l.mu.Lock()
	ls.gone = err == nil || s.closed
	s.drop(ls)
	if !ls.gone {
		s.addLeak(leak{key: ls.key, token: ls.token})
	}
	s.abandonIfLeaky()
	finish := s.claimFinish()
	l.unlock()
	if finish && s.finish(ctx) == nil {
		return nil
	}
	return err
}

// drop forgets a lease. The caller must hold mu.
func (s *lockerSession) drop(ls *Lease) {
	s.leases.remove(ls)
}

// left returns the time until the session's local deadline, which is negative once that has passed.
// The caller must hold mu.
func (s *lockerSession) left() time.Duration { return s.window - s.locker.clocks.Since(s.sent) }

// expireIfDue ends the session if its deadline has passed on either clock. It returns the remaining
// time, or zero if the session has ended. The caller must hold mu.
func (s *lockerSession) expireIfDue() time.Duration {
	if s.ended {
		return 0
	}
	left := s.left()
	if left > 0 {
		return left
	}
	switch {
	case errors.Is(s.renewErr, ErrUnhealthy):
		s.end(s.renewErr)
	case s.renewErr != nil:
		s.end(fmt.Errorf("%w; last renewal attempt: %v", ErrExpired, s.renewErr)) //nolint:errorlint // the cause must wrap only a documented sentinel
	default:
		s.end(ErrExpired)
	}
	return 0
}

// endIfLost ends the session if err indicates that the store has ended it and deleted its keys. The
// others argument holds the caller's operations in the failed transaction. If those operations name
// another session, the error may refer to that session, so the decision is left to the next
// renewal.
func (s *lockerSession) endIfLost(err error, others ...dcs.Op) {
	foreign := func(op dcs.Op) bool { return op.Session != "" && op.Session != s.id }
	if !errors.Is(err, dcs.ErrSessionLost) || slices.ContainsFunc(others, foreign) {
		return
	}
	s.locker.mu.Lock()
	defer s.locker.unlock()
	s.end(err)
	for _, ls := range s.leases {
		ls.gone = true
	}
	s.leases = nil
	s.leaks = nil
}

// end ends the session and its leases, unless it has already ended. The caller must hold mu.
func (s *lockerSession) end(cause error) {
	if s.ended {
		return
	}
	l := s.locker
	s.ended = true
	if l.session == s {
		l.session = nil
	}
	for _, ls := range s.leases {
		ls.end(cause)
	}
	s.cancel(cause)
	l.logLater(func(log *slog.Logger) { log.Info("session ended", "session", s.id, "cause", cause) })
}

// claimFinish reports whether the caller must call finish. It returns true once, when the session
// has ended and has no unreleased leases or pending adoptions. The caller must hold mu.
func (s *lockerSession) claimFinish() bool {
	if !s.ended || s.finishing {
		return false
	}
	if len(s.leases) > 0 || s.adopting("", 0) {
		return false
	}
	s.finishing = true
	return true
}

// finish closes the session in the store.
func (s *lockerSession) finish(ctx context.Context) error {
	l := s.locker
	err := l.retry(ctx, "closing session "+string(s.id), s.remote.Close)
	if errors.Is(err, dcs.ErrSessionLost) {
		err = nil
	}
	l.mu.Lock()
	defer l.unlock()
	s.closed = err == nil
	l.sessions = slices.DeleteFunc(l.sessions, func(other *lockerSession) bool { return other == s })
	if err != nil {
		return fmt.Errorf("close session %s: %w", s.id, err)
	}
	return nil
}

// get reads a key within the session's lifetime.
func (s *lockerSession) get(ctx context.Context, key string) (kv dcs.KV, err error) {
	err = s.call(ctx, "reading "+key, func(ctx context.Context) error {
		kv, err = s.locker.cfg.Store.Get(ctx, key)
		return err
	})
	return kv, err
}

// call makes one store call, which is canceled when the request times out or the session ends. The
// call is not started if the session has expired.
//
// Both limits are needed. Even if the session has less time left than the request timeout, it may
// be renewed during the call, and a call without a response must not then keep waiting. The timeout
// is adjusted so that it never fires at the same instant as the session's expiry, because their
// order would be nondeterministic.
func (s *lockerSession) call(ctx context.Context, what string, do func(context.Context) error) error {
	l := s.locker
	l.mu.Lock()
	left := s.expireIfDue()
	l.unlock()
	if left <= 0 {
		return fmt.Errorf("%s: %w: %w", what, dcs.ErrUnavailable, context.Cause(s.ctx))
	}
	limit := l.timing.Request
	if limit == left {
		limit++
	}
	ctx, stop := timectx.With(ctx, l.cfg.Clock, limit, what)
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(context.Canceled)
	defer context.AfterFunc(s.ctx, func() { cancel(context.Cause(s.ctx)) })()
	return do(ctx)
}

// retry repeats an idempotent call, with the request timeout for each attempt, until it succeeds,
// fails permanently or runs out of attempts.
func (l *Locker) retry(ctx context.Context, what string, do func(context.Context) error) error {
	for try := 1; ; try++ {
		err := func() error {
			ctx, cancel := timectx.With(ctx, l.cfg.Clock, l.timing.Request, what)
			defer cancel()
			return do(ctx)
		}()
		if err == nil || try == attempts || ctx.Err() != nil {
			return err
		}
		if permanent(err) || errors.Is(err, dcs.ErrSessionLost) {
			return err
		}
		if timectx.Sleep(ctx, l.cfg.Clock, l.jittered(l.timing.Request/4, what, try)) != nil {
			return err
		}
	}
}

// deleteKey deletes a lock key and its companion key, provided that the key has the same creation
// revision as kv and is not bound to another session, which would mean that it was adopted. Other
// writes to the key do not matter. If the lock key is gone, only the companion key is deleted. A
// nil error guarantees that neither key belongs to ls anymore.
//
// Each deletion is guarded by the revision that was read, so a delayed deletion fails after the
// lock has been adopted.
func (s *lockerSession) deleteKey(ctx context.Context, kv dcs.KV, ls *Lease) error {
	l := s.locker
	return l.retry(ctx, "deleting "+kv.Key, func(ctx context.Context) error {
		err := l.deleteAt(ctx, kv, leasing.Deletions(kv.Key)...)
		if !errors.Is(err, dcs.ErrConflict) {
			return err
		}
		now, err := l.cfg.Store.Get(ctx, kv.Key)
		switch {
		case errors.Is(err, dcs.ErrNotFound):
			return s.deleteCompanion(ctx, kv.Key, ls)
		case err != nil:
			return err
		case now.Created < kv.Created && now.Session == s.id && !s.wantedBy(kv.Key, ls):
			// A restore of the store has brought back an earlier lock of this session. No lease would
			// ever release it.
			kv = now
		case now.Created != kv.Created || inOtherSession(now, kv.Session):
			return s.deleteCompanion(ctx, kv.Key, ls)
		}
		kv.Revision = now.Revision
		return l.deleteAt(ctx, kv, leasing.Deletions(kv.Key)...)
	})
}

// deleteCompanion deletes the companion key of a lock key that no longer belongs to the lease ls.
// It does so only if the companion key is bound to this session and no other lease or acquisition
// uses it. An acquisition that starts after that check rewrites the companion key.
func (s *lockerSession) deleteCompanion(ctx context.Context, key string, ls *Lease) error {
	companion, err := s.locker.cfg.Store.Get(ctx, key+twinSuffix)
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		return nil
	case err != nil:
		return err
	case companion.Session != s.id || s.wantedBy(key, ls):
		return nil
	}
	return s.locker.deleteAt(ctx, companion, dcs.Op{Key: companion.Key, Delete: true})
}

// deleteAt applies the deletions if the key is unchanged since kv, and returns dcs.ErrConflict
// otherwise.
func (l *Locker) deleteAt(ctx context.Context, kv dcs.KV, then ...dcs.Op) error {
	_, err := l.cfg.Store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{{Key: kv.Key, Created: kv.Created, Revision: kv.Revision}},
		Then: then,
	})
	return err
}
